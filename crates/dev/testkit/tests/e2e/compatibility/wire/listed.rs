//! The differences that the manual lists, as the patterns of `listed.txt`.

use testkit::cache;

/// The page that must list every difference.
const PAGE: &str = "docs/reference/differences.md";
/// The pattern for a value that etcd has in the same scene without TLS.
const AS_WITHOUT_TLS: &str = "= etcd without TLS";

/// An aspect of a scene in which the servers differ. A value that is absent is `-`.
#[derive(Debug)]
pub struct Difference<'a> {
    pub scene: &'a str,
    pub aspect: &'a str,
    pub etcd: &'a str,
    pub stele: &'a str,
    pub etcd_without_tls: &'a str,
}

/// The patterns for the scene, the aspect, etcd's value and Stele's.
pub struct Listed(Vec<[String; 4]>);

impl Listed {
    /// Reads the patterns, and checks that the manual has the text under which each of them stands.
    pub fn read() -> Self {
        let read = |path| std::fs::read_to_string(cache::workspace().join(path)).unwrap();
        let page = read(PAGE);
        let mut patterns = Vec::new();
        for line in read("crates/dev/testkit/tests/e2e/compatibility/wire/listed.txt").lines() {
            if let Some(pattern) = line.strip_prefix("  ") {
                let parts: Vec<_> = pattern.split(" | ").map(str::to_owned).collect();
                patterns.push(parts.try_into().unwrap());
            } else if !line.starts_with('#') {
                assert!(page.contains(line), "{PAGE} lacks: {line}");
            }
        }
        Self(patterns)
    }

    pub fn contains(&self, found: &Difference<'_>) -> bool {
        self.0.iter().any(|[scene, aspect, etcd, stele]| {
            let is_like_plain = stele == AS_WITHOUT_TLS && found.stele == found.etcd_without_tls;
            matches(scene, found.scene)
                && matches(aspect, found.aspect)
                && matches(etcd, found.etcd)
                && (is_like_plain || matches(stele, found.stele))
        })
    }
}

/// Returns whether `text` matches one of the patterns between semicolons, in which `*` is any text.
fn matches(patterns: &str, text: &str) -> bool {
    patterns
        .split(" ; ")
        .any(|pattern| matches_glob(pattern, text))
}

fn matches_glob(pattern: &str, text: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(start).is_some_and(|text| {
        let mut rests = (0..=text.len()).filter_map(|at| text.get(at..));
        rests.any(|rest| matches_glob(pattern, rest))
    })
}

#[test]
fn patterns_match_whole_texts() {
    assert!(matches("a ; *Watch of * bytes", "Grpc Watch of 10 bytes"));
    assert!(!matches("*Watch", "Grpc Watch of 10 bytes"));
    assert!(!matches("Watch* ; Grpc", "Grpc Watch"));
}
