//! A YAML document as a JSON value.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value as Json};

/// Deserializes like [`Json`], except that an integer beyond 64 bits becomes a float, as in etcd.
pub(crate) struct YamlValue(pub Json);

impl<'de> Deserialize<'de> for YamlValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ToJson).map(Self)
    }
}

struct ToJson;

macro_rules! scalars {
    ($($method:ident($from:ty as $to:ty),)*) => {$(
        #[allow(trivial_casts, trivial_numeric_casts, clippy::cast_precision_loss)]
        fn $method<E>(self, value: $from) -> Result<Json, E> {
            Ok(Json::from(value as $to))
        }
    )*};
}

impl<'de> Visitor<'de> for ToJson {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any valid JSON value")
    }

    scalars! {
        visit_bool(bool as bool),
        visit_i64(i64 as i64),
        visit_u64(u64 as u64),
        visit_i128(i128 as f64),
        visit_u128(u128 as f64),
        visit_f64(f64 as f64),
        visit_str(&str as &str),
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_none<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        let mut array = Vec::new();
        while let Some(YamlValue(item)) = items.next_element()? {
            array.push(item);
        }
        Ok(Json::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Json, A::Error> {
        let mut object = Map::new();
        while let Some((key, YamlValue(value))) = entries.next_entry()? {
            object.insert(key, value);
        }
        Ok(Json::Object(object))
    }
}
