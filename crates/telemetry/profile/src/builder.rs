//! Profile builder. Interns every string, function and location.

use std::collections::HashMap;
use std::io::Write;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;

use crate::format::{Function, Label, Line, Location, Profile, Sample, ValueType};

/// A source line in a function. A location has several of these if calls were inlined.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Place {
    pub function: String,
    pub file: String,
    pub line: i64,
}

#[derive(Debug, Default)]
pub(crate) struct Builder {
    profile: Profile,
    strings: HashMap<String, i64>,
    functions: HashMap<(String, String), u64>,
    locations: HashMap<Vec<Place>, u64>,
}

impl Builder {
    /// Creates a profile with these sample types, each given as a name and a unit.
    pub fn new(kinds: &[(&str, &str)]) -> Self {
        let mut builder = Self::default();
        // The format requires the first string to be empty.
        builder.string("");
        for (kind, unit) in kinds {
            let kind = builder.kind(kind, unit);
            builder.profile.sample_types.push(kind);
        }
        builder
    }

    fn kind(&mut self, kind: &str, unit: &str) -> ValueType {
        ValueType {
            kind: self.string(kind),
            unit: self.string(unit),
        }
    }

    /// Sets the sampling period, with its type and unit.
    pub fn period(&mut self, kind: &str, unit: &str, period: i64) {
        self.profile.period_type = Some(self.kind(kind, unit));
        self.profile.period = period;
    }

    /// Sets the start time and the duration.
    pub fn time(&mut self, start: SystemTime, duration: Duration) {
        let since = start.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.profile.time = since.as_nanos() as i64;
        self.profile.duration = duration.as_nanos() as i64;
    }

    /// Adds a sample: a stack with the innermost location first, one value per sample type, and
    /// labels.
    pub fn sample(&mut self, stack: Vec<Vec<Place>>, values: Vec<i64>, labels: &[(&str, &str)]) {
        let locations = stack.into_iter().map(|places| self.location(places));
        let locations = locations.collect();
        let labels = labels.iter().map(|(key, text)| Label {
            key: self.string(key),
            text: self.string(text),
        });
        let labels = labels.collect();
        self.profile.samples.push(Sample {
            locations,
            values,
            labels,
        });
    }

    fn string(&mut self, text: &str) -> i64 {
        if let Some(known) = self.strings.get(text) {
            return *known;
        }
        let number = self.profile.strings.len() as i64;
        self.profile.strings.push(text.to_owned());
        self.strings.insert(text.to_owned(), number);
        number
    }

    fn function(&mut self, name: &str, file: &str) -> u64 {
        let key = (name.to_owned(), file.to_owned());
        if let Some(known) = self.functions.get(&key) {
            return *known;
        }
        let id = self.functions.len() as u64 + 1;
        let name = self.string(name);
        let file = self.string(file);
        self.profile.functions.push(Function {
            id,
            name,
            system_name: name,
            file,
        });
        self.functions.insert(key, id);
        id
    }

    fn location(&mut self, places: Vec<Place>) -> u64 {
        if let Some(known) = self.locations.get(&places) {
            return *known;
        }
        let id = self.locations.len() as u64 + 1;
        let lines = places
            .iter()
            .map(|place| Line {
                function: self.function(&place.function, &place.file),
                line: place.line,
            })
            .collect();
        self.profile.locations.push(Location { id, lines });
        self.locations.insert(places, id);
        id
    }

    /// Returns the encoded profile, compressed with gzip.
    pub fn finish(self) -> Vec<u8> {
        let encoded = self.profile.encode_to_vec();
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        // Writing to memory cannot fail.
        let _ = gzip.write_all(&encoded);
        gzip.finish().unwrap_or_default()
    }
}
