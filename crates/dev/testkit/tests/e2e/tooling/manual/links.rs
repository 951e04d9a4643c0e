//! Link checks for all files that Git tracks.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::{Skip, cache, need};

use super::markdown;

#[test]
fn relative_links_and_anchors_resolve() {
    let mut broken = Vec::new();
    for (name, text) in need!(tracked_text_files()) {
        if !is_markdown(&name) {
            continue;
        }
        let page = cache::workspace().join(&name);
        let directory = page.parent().expect("a file has a directory");
        for line in markdown::lines(&text) {
            for link in line.links() {
                let resolves = match link.strip_prefix('#') {
                    Some(anchor) => has_anchor(&page, anchor),
                    // A colon marks a URL scheme.
                    None => link.contains(':') || exists(directory, &link),
                };
                if !resolves {
                    broken.push(format!("{name}:{}: {link}", line.number));
                }
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn pages_named_in_source_files_exist() {
    let mut missing = Vec::new();
    for (name, text) in need!(tracked_text_files()) {
        if is_markdown(&name) {
            continue;
        }
        for (line, number) in text.lines().zip(1..) {
            for page in named_pages(line) {
                if !exists(&cache::workspace(), page) {
                    missing.push(format!("{name}:{number}: {page}"));
                }
            }
        }
    }
    assert!(missing.is_empty(), "missing pages:\n{}", missing.join("\n"));
}

/// The site has only the pages that its table of contents lists.
#[test]
fn the_table_of_contents_lists_every_page() {
    let summary = fs::read_to_string(cache::workspace().join("docs/SUMMARY.md")).unwrap();
    let lines = markdown::lines(&summary);
    let listed: Vec<String> = lines.iter().flat_map(markdown::Line::links).collect();
    let files = need!(tracked_text_files());
    let pages = files
        .iter()
        .filter_map(|(name, _)| name.strip_prefix("docs/"));
    let missing: Vec<&str> = pages
        .filter(|page| is_markdown(page) && *page != "SUMMARY.md")
        .filter(|page| !listed.iter().any(|link| link == page))
        .collect();
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:#?}");
}

/// The paths of manual pages in a line of source code, each with its anchor if it has one.
fn named_pages(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_alphanumeric() && !"/.-_#:".contains(c))
        .filter(|word| !word.contains("://"))
        .filter_map(|word| word[word.find("docs/")?..].split(':').next())
        .map(|path| path.trim_end_matches('.'))
        .filter(|path| path.split('#').next().is_some_and(is_markdown))
}

/// Whether `link`, a path with an optional anchor, resolves from `directory`.
fn exists(directory: &Path, link: &str) -> bool {
    match link.split_once('#') {
        Some((path, anchor)) if is_markdown(path) => has_anchor(&directory.join(path), anchor),
        Some((path, _)) => directory.join(path).exists(),
        None => directory.join(link).exists(),
    }
}

fn has_anchor(page: &Path, anchor: &str) -> bool {
    fs::read_to_string(page).is_ok_and(|text| markdown::anchors(&text).iter().any(|a| a == anchor))
}

fn is_markdown(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|ext| ext == "md")
}

/// The name and contents of every tracked UTF-8 file.
fn tracked_text_files() -> Result<Vec<(String, String)>, Skip> {
    let root = cache::workspace();
    let listing = Command::new("git")
        .args(["ls-files", "-z"])
        .current_dir(&root)
        .output()
        .ok()
        .filter(|output| output.status.success() && !output.stdout.is_empty())
        .ok_or_else(|| Skip::new("the link check needs git and a Git checkout"))?;
    let read = |name: &str| Some((name.to_owned(), fs::read_to_string(root.join(name)).ok()?));
    let names = String::from_utf8_lossy(&listing.stdout);
    Ok(names.split_terminator('\0').filter_map(read).collect())
}
