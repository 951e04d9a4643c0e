//! Markdown scanner: code fences, heading anchors and link targets.

/// The role of a line in a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    Prose,
    Fence,
    /// A line in a fenced block of this language.
    Code(&'a str),
}

/// A line of a page, numbered from 1.
#[derive(Clone, Copy, Debug)]
pub struct Line<'a> {
    pub number: usize,
    pub kind: Kind<'a>,
    pub text: &'a str,
}

impl Line<'_> {
    /// The anchor that GitHub gives this line, if it is a heading.
    pub fn anchor(&self) -> Option<String> {
        if self.kind != Kind::Prose {
            return None;
        }
        let title = self.text.strip_prefix('#')?.trim_start_matches('#');
        let title = title.strip_prefix(' ')?.trim().to_lowercase();
        let title = title.replace(' ', "-");
        Some(title.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', ""))
    }

    /// The targets of the inline links and of the link definition in this line.
    pub fn links(&self) -> Vec<String> {
        if self.kind != Kind::Prose {
            return Vec::new();
        }
        let prose: String = self.text.split('`').step_by(2).collect();
        let inline = prose.split("](").skip(1);
        let definition = prose
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']')?.1.strip_prefix(": "));
        inline
            .chain(definition)
            .filter_map(|rest| rest.split([')', ' ']).next())
            .map(str::to_owned)
            .collect()
    }
}

/// Splits a page into classified lines.
pub fn lines(page: &str) -> Vec<Line<'_>> {
    let mut language = None;
    let mut lines = Vec::new();
    for (text, number) in page.lines().zip(1..) {
        let kind = match text.trim_start().strip_prefix("```") {
            Some(info) => {
                language = language.is_none().then_some(info.trim());
                Kind::Fence
            }
            None => language.map_or(Kind::Prose, Kind::Code),
        };
        lines.push(Line { number, kind, text });
    }
    lines
}

/// All heading anchors of a page. Repeated headings get the suffixes `-1`, `-2` and so on.
pub fn anchors(page: &str) -> Vec<String> {
    let plain: Vec<String> = lines(page).iter().filter_map(Line::anchor).collect();
    let numbered = plain.iter().enumerate().map(|(index, anchor)| {
        match plain[..index].iter().filter(|a| *a == anchor).count() {
            0 => anchor.clone(),
            earlier => format!("{anchor}-{earlier}"),
        }
    });
    numbered.collect()
}

#[test]
fn code_holds_neither_headings_nor_links() {
    let page = "# etcd's `check`\n```sh\n# [a](b)\n```\n## A\n## A\n[`x`](y.md#z) `[c](d)`\n[e]: f";
    assert_eq!(anchors(page), ["etcds-check", "a", "a-1"]);
    let links: Vec<String> = lines(page).iter().flat_map(Line::links).collect();
    assert_eq!(links, ["y.md#z", "f"]);
}
