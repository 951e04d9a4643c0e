//! Page parser: extracts commands and their expected output from `console` blocks.

use std::path::Path;

use super::markdown::{self, Kind, Line};

/// A command and the output that the page shows for it.
#[derive(Debug)]
pub struct Step {
    /// `FILE:LINE` of the command.
    pub location: String,
    pub command: String,
    pub expected: Vec<String>,
    /// Words of `expected` that match any word.
    pub varying: Vec<String>,
    /// Whether the command runs until it is interrupted with `^C`.
    pub interrupted: bool,
}

/// The steps of a page, or of its section `anchor`, which extends to the next heading.
pub fn steps(path: &Path, anchor: Option<&str>) -> Vec<Step> {
    let file = path.display();
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{file}: {error}"));
    let mut lines = markdown::lines(&text);
    if let Some(anchor) = anchor {
        lines = section(lines, anchor);
    }
    let mut found: Vec<Step> = Vec::new();
    let mut varying = Vec::new();
    for block in lines.chunk_by(|a, b| a.kind == b.kind && a.kind != Kind::Prose) {
        let first = block[0];
        if first.kind == Kind::Code("console") {
            found.extend(block_steps(path, block, &std::mem::take(&mut varying)));
        } else if let Some(words) = directive(first, "varies") {
            varying = words.split_whitespace().map(str::to_owned).collect();
        } else if let Some(link) = directive(first, "setup") {
            let (page, anchor) = link.split_once('#').expect("setup takes PAGE#ANCHOR");
            found.extend(steps(&path.with_file_name(page), Some(anchor)));
        }
    }
    assert!(
        !found.is_empty(),
        "{file}: no commands (section {anchor:?})"
    );
    found
}

/// The `sh` blocks in the section `anchor` of a page, given by its path in the repository.
pub fn scripts<const N: usize>(page: &str, anchor: &str) -> [String; N] {
    let text = std::fs::read_to_string(testkit::cache::workspace().join(page)).unwrap();
    let lines = section(markdown::lines(&text), anchor);
    let blocks = lines.chunk_by(|a, b| a.kind == b.kind);
    let blocks = blocks.filter(|block| block[0].kind == Kind::Code("sh"));
    let join = |block: &[Line]| block.iter().flat_map(|line| [line.text, "\n"]).collect();
    let blocks: Vec<String> = blocks.map(join).collect();
    let wrong_count = |blocks| panic!("{page}#{anchor}: expected {N} blocks: {blocks:#?}");
    blocks.try_into().unwrap_or_else(wrong_count)
}

fn section<'a>(lines: Vec<Line<'a>>, anchor: &str) -> Vec<Line<'a>> {
    lines
        .into_iter()
        .skip_while(|line| line.anchor().as_deref() != Some(anchor))
        .skip(1)
        .take_while(|line| line.anchor().is_none())
        .collect()
}

/// The argument of a line `<!-- NAME: ARGUMENT -->`.
fn directive<'a>(line: Line<'a>, name: &str) -> Option<&'a str> {
    let comment = line.text.strip_prefix("<!-- ")?.strip_suffix(" -->")?;
    comment.strip_prefix(name)?.strip_prefix(": ")
}

fn block_steps(path: &Path, block: &[Line], varying: &[String]) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in block {
        let location = format!("{}:{}", path.display(), line.number);
        match (steps.last_mut(), line.text.strip_prefix("$ ")) {
            (Some(step), _) if is_incomplete(&step.command) => {
                step.command.push('\n');
                step.command.push_str(line.text);
            }
            (_, Some(command)) => steps.push(Step {
                location,
                command: command.to_owned(),
                expected: Vec::new(),
                varying: varying.to_vec(),
                interrupted: false,
            }),
            (Some(step), None) if line.text == "^C" => step.interrupted = true,
            (Some(step), None) => step.expected.push(line.text.to_owned()),
            (None, None) => panic!("{location}: output without a command"),
        }
    }
    steps
}

/// Whether the next line of the block still belongs to `command`.
fn is_incomplete(command: &str) -> bool {
    let first = command.lines().next().unwrap_or_default();
    let last = command.lines().last().unwrap_or_default().trim();
    if first.contains("<<'END'") {
        last != "END"
    } else if first.ends_with('{') {
        last != "}"
    } else {
        last.ends_with(['\\', '|'])
    }
}
