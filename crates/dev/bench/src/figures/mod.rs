//! `bench figures`: measures every published figure, and writes it into the documentation.
//!
//! A *part* is one invocation of `bench` with fixed arguments. It runs in a process of its own and
//! is saved when it ends, so a failure costs only that part. A *region* is the generated text
//! between two markers of a page.

mod chart;
mod parts;
mod readme;
mod regions;
mod results;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use clap::builder::PossibleValuesParser;

use self::parts::{CAPACITY, KUBERNETES, PARTS, Part, SECOND_TABLES};
use self::results::Results;
use crate::args::Args;
use crate::pair::Binaries;
use crate::{Error, report};

const README_PATH: &str = "README.md";
const PAGE_PATH: &str = "docs/reference/performance.md";
/// The page with the regions that the performance page lacks.
const DETAILS_PATH: &str = "crates/dev/bench/DETAILS.md";
const CHART_PATH: &str = "docs/images/capacity.svg";
const END_MARKER: &str = "<!-- end -->";

/// The arguments of `bench figures`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Measure only these parts. The others use their saved results, or else keep their tables.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(PARTS.map(|part| part.name)))]
    parts: Vec<String>,
    /// Measure nothing, and rewrite the pages from the saved results.
    #[arg(long, conflicts_with = "parts")]
    render: bool,
    /// Test the recipe with tiny sizes. Results and pages go to `target/figures-smoke`.
    #[arg(long)]
    smoke: bool,
}

/// Measures the chosen parts, and rewrites the regions of all parts that have results.
pub fn run(args: &Args, options: &Options) -> Result<(), Error> {
    if !Path::new(PAGE_PATH).exists() {
        return Err(Error::Figures("run this in the repository's root".into()));
    }
    let (results_dir, pages_dir) = if options.smoke {
        ("target/figures-smoke", "target/figures-smoke")
    } else {
        ("target/figures", ".")
    };
    let path_of = |part: &Part| PathBuf::from(format!("{results_dir}/{}.json", part.name));
    if !options.render {
        let binaries = Binaries::find(args)?;
        for part in &PARTS {
            if options.parts.is_empty() || options.parts.iter().any(|name| name == part.name) {
                let start = Instant::now();
                let results = measure(part, &binaries, options.smoke)?;
                write(&path_of(part), &serde_json::to_string(&results)?)?;
                eprintln!("== {} took {} s", part.name, start.elapsed().as_secs());
            }
        }
    }
    let mut all = Vec::new();
    for part in PARTS.iter().filter(|part| path_of(part).exists()) {
        all.push((part, serde_json::from_slice(&fs::read(path_of(part))?)?));
    }
    publish(&all, Path::new(pages_dir))?;
    match results_of(&all, &KUBERNETES) {
        Some(results) if !options.smoke => readme::check_claim(results),
        _ => Ok(()),
    }
}

fn results_of<'a>(all: &'a [(&Part, Results)], part: &Part) -> Option<&'a Results> {
    let found = all.iter().find(|(it, _)| it.name == part.name);
    found.map(|(_, results)| results)
}

fn measure(part: &Part, binaries: &Binaries, is_smoke: bool) -> Result<Results, Error> {
    let origin = origin(binaries)?;
    let json = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(part.arguments(is_smoke)).stdout(Stdio::null());
    command.arg("--ours").arg(&binaries.ours);
    command.arg("--json").arg(json.path());
    let mut child = command.spawn()?;
    testkit::guard::watch(&child);
    let status = child.wait();
    testkit::guard::release(child.id());
    let mut results = Results::default();
    if status?.success() {
        results = serde_json::from_slice(&fs::read(json.path())?)?;
    }
    results.origin = origin;
    Ok(results)
}

/// Describes the builds and the machine. The commit is the binary's, which may not be the checkout's.
fn origin(binaries: &Binaries) -> Result<String, Error> {
    let field = |binary: &Path, label: &str| {
        let output = Command::new(binary).arg("--version").output()?;
        let output = String::from_utf8_lossy(&output.stdout);
        let value = output.lines().find_map(|line| line.strip_prefix(label));
        Ok::<_, Error>(value.unwrap_or("unknown").trim().to_owned())
    };
    Ok(format!(
        "Stele at commit `{:.8}` and etcd {}, measured on {}.",
        field(&binaries.ours, "Stele Commit:")?,
        field(&binaries.go, "etcd Version:")?,
        report::machine()
    ))
}

/// Writes the pages and the chart below `dir`.
fn publish(all: &[(&Part, Results)], dir: &Path) -> Result<(), Error> {
    let old_page = fs::read_to_string(PAGE_PATH)?;
    let origins = regions::origins(PARTS.iter().map(|part| match results_of(all, part) {
        Some(results) => (part.name, results.origin.as_str()),
        None => (part.name, regions::published_origin(&old_page, part.name)),
    }));
    let mut page = replace_region(&old_page, "origin", &origins)?;
    let mut details = fs::read_to_string(DETAILS_PATH)?;
    let mut incomplete = Vec::new();
    for (part, results) in all {
        let seconds = SECOND_TABLES.iter().filter(|it| it.args == part.args);
        for shown in std::iter::once(*part).chain(seconds) {
            let is_detail = details.contains(&begin_marker(shown.name));
            let text = if is_detail { &mut details } else { &mut page };
            *text = replace_region(text, shown.name, &regions::table(shown, results))?;
        }
        for problem in results.problems() {
            eprintln!("{}: {problem}", part.name);
        }
        if !is_complete(part, results) {
            incomplete.push(part.name);
        }
    }
    if let Some(capacity) = results_of(all, &CAPACITY) {
        let path = CHART_PATH.replace("docs/", "../");
        page = replace_region(&page, "chart", &format!("![{}]({path})", chart::TITLE))?;
        write(&dir.join(CHART_PATH), &chart::svg(capacity))?;
    }
    let mut readme = fs::read_to_string(README_PATH)?;
    for (part, results) in all {
        if let Some((name, text)) = readme::region(part, results) {
            readme = replace_region(&readme, name, &text)?;
        }
    }
    write(&dir.join(PAGE_PATH), &page)?;
    write(&dir.join(DETAILS_PATH), &details)?;
    write(&dir.join(README_PATH), &readme)?;
    if incomplete.is_empty() {
        return Ok(());
    }
    let names = incomplete.join(",");
    Err(Error::Figures(format!(
        "the pages lack some runs; repeat --parts {names}"
    )))
}

/// Returns whether the table of a part has all its values. That etcd cannot complete a load is a
/// result, which a repetition would not change.
fn is_complete(part: &Part, results: &Results) -> bool {
    let table = regions::table(part, results);
    let mut rows = table.lines().skip(2).zip(part.rows);
    !results.has_own_failures()
        && rows.all(|(line, (_, workload))| {
            !line.contains(regions::MISSING) || results.has_etcd_failed(workload)
        })
}

fn begin_marker(name: &str) -> String {
    format!("<!-- Generated by `just figures`; do not edit: {name} -->")
}

fn replace_region(page: &str, name: &str, content: &str) -> Result<String, Error> {
    let begin = begin_marker(name);
    let unmarked = || Error::Figures(format!("a marker of the region `{name}` is missing"));
    let (before, rest) = page.split_once(&begin).ok_or_else(unmarked)?;
    let (old, after) = rest.split_once(END_MARKER).ok_or_else(unmarked)?;
    // The end marker is that of a later region, and the prose in between would be lost.
    if old.contains("<!--") {
        return Err(unmarked());
    }
    Ok(format!(
        "{before}{begin}\n\n{content}\n\n{END_MARKER}{after}"
    ))
}

fn write(path: &Path, content: &str) -> std::io::Result<()> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    fs::write(path, content)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    pub const PAGE: &str = include_str!("../../../../../docs/reference/performance.md");
    const DETAILS: &str = include_str!("../../DETAILS.md");

    #[test]
    fn load_that_only_etcd_fails_is_a_result() {
        let part = Part {
            rows: &[("Load", "load")],
            columns: &[("Rate", "rate", parts::Cell::Pair(0))],
            ..KUBERNETES
        };
        let with_failure = |subject: Option<&str>| {
            let mut table =
                report::Table::new("", String::new(), &[report::Column::new("rate", 0)]);
            table.add("load", report::OURS, 0, Ok(vec![Some(1.0)]));
            if let Some(subject) = subject {
                table.add("load", subject, 1, Err(Error::Figures("timeout".into())));
            }
            let results = serde_json::from_value(serde_json::json!({ "tables": [table] }));
            is_complete(&part, &results.unwrap())
        };
        assert!(with_failure(Some(report::BASE)));
        assert!(!with_failure(Some(report::OURS)));
        assert!(!with_failure(None));
    }

    #[test]
    fn every_part_has_valid_arguments_and_a_region() {
        for part in PARTS.iter().chain(&SECOND_TABLES) {
            for is_smoke in [false, true] {
                let words = std::iter::once("bench".to_owned()).chain(part.arguments(is_smoke));
                Args::try_parse_from(words).unwrap();
            }
            let [on_page, in_details] =
                [PAGE, DETAILS].map(|text| replace_region(text, part.name, "").is_ok());
            assert_ne!(on_page, in_details, "{}", part.name);
        }
    }

    #[test]
    fn every_row_of_the_kubernetes_profile_has_a_load() {
        let rates = KUBERNETES.rows.iter();
        let rates = rates.map(|(_, row)| crate::kubernetes::offered_rate(row).unwrap().round());
        assert!(rates.eq([255.0, 850.0, 255.0, 255.0]));
    }

    #[test]
    fn parts_from_another_commit_are_named() {
        let parts = [("a", "Old."), ("b", "New."), ("c", "New.")];
        let text = regions::origins(parts.into_iter());
        assert_eq!(text, "New.\n\nException for `a`: Old.");
        let page = replace_region(PAGE, "origin", &text).unwrap();
        for (part, origin) in parts {
            assert_eq!(regions::published_origin(&page, part), origin);
        }
    }

    #[test]
    fn region_without_an_end_does_not_swallow_the_next_one() {
        let page = PAGE.replacen(END_MARKER, "", 1);
        assert!(replace_region(&page, "origin", "").is_err());
    }
}
