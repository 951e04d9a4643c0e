//! YAML output. The `kubernetes` tests compare its text with kubectl's.

use proptest::prelude::*;
use serde_json::{Value, json};

use crate::encode::custom;
use crate::{EVERYTHING, data, object};

/// Pieces of strings that mean something to a YAML parser or a terminal.
const PIECES: &str = "(\n|\n\n| |  |: | #|- |\\? |---|\\.\\.\\.|<<|~|null|y|No|0|1|0x|1e3|\\.5|_|:|2001-02-03|\
    [\"'\\\\|>&*!%@`,{}\\[\\]\t\r\x1b\u{7f}\u{85}\u{9b}\u{a0}\u{2028}\u{feff}]|\\PC|[a-z]{1,30}| [a-z ]{70})";

fn text() -> impl Strategy<Value = String> {
    prop::collection::vec(PIECES, 0..6).prop_map(|pieces| pieces.concat())
}

fn tree() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        1 => any::<Option<bool>>().prop_map(|value| json!(value)),
        1 => any::<i64>().prop_map(Value::from),
        8 => text().prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 5, |inner| {
        let entries = prop::collection::vec((text(), inner.clone()), 0..5);
        prop_oneof![
            prop::collection::vec(inner, 0..5).prop_map(Value::from),
            entries.prop_map(Value::from_iter),
        ]
    })
}

fn yaml(spec: &Value) -> String {
    let document = object(&custom(spec)).to_yaml(EVERYTHING).unwrap();
    document.split_once("\nspec:").unwrap().1.to_owned()
}

proptest! {
    #![proptest_config(ProptestConfig {
        // A fixed seed keeps a rare fault of the other parser from failing an unrelated change.
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::with_cases(1000)
    })]

    #[test]
    fn output_parses_back_and_has_no_control_characters(spec in tree()) {
        let value = custom(&spec);
        let yaml = object(&value).to_yaml(EVERYTHING)?;
        let json = object(&value).to_json(EVERYTHING)?;
        prop_assert!(!yaml.contains(|c: char| c.is_control() && c != '\n'), "{yaml:?}");
        prop_assert!(!json.contains(char::is_control), "{json:?}");
        prop_assert_eq!(&data(&value)["spec"], &spec);
        let parsed: Value = serde_saphyr::from_str(&yaml)?;
        prop_assert_eq!(&parsed["spec"], &spec, "{}", yaml);
    }
}

#[test]
fn strings_that_kubectl_leaves_ambiguous_are_quoted() {
    for text in ["<<", "1e999", "0x123456789abcdef0123", "2001-13-45"] {
        assert_eq!(yaml(&json!(text)), format!(" \"{text}\"\n"));
    }
    assert_eq!(yaml(&json!("a\u{2028}b")), " \"a\\Lb\"\n");
}

#[test]
fn numbers_are_exact() {
    let spec = json!([i64::MIN, u64::MAX, 1e3, 0.5, 1e-7, 1234567.5, 1e21]);
    let expected = "\n- -9223372036854775808\n- 18446744073709551615\n- 1000\n- 0.5\n- 1e-07\n- 1.2345675e+06\n- 1e+21\n";
    assert_eq!(yaml(&spec), expected);
    assert_eq!(yaml(&json!(0.9999999999999999)), " 0.9999999999999999\n");
}

#[test]
fn keys_without_a_consistent_order_are_all_printed() {
    let keys = (0..3000).flat_map(|number| [format!("a{number}"), format!("a{number}b")]);
    let spec: Value = keys.map(|key| (key, 1)).collect();
    assert_eq!(yaml(&spec).matches(": 1\n").count(), 6000);
}
