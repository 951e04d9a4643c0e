//! Failpoint terms: `[30.0%][2*]action[(value)]`, optionally chained with `->`.

use std::time::Duration;

/// The action of a term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Do nothing.
    Off,
    /// Return the message, if any, to the code that evaluates the failpoint.
    Return(Option<String>),
    Sleep(Duration),
    /// Exit the process with this message.
    Panic(Option<String>),
    /// Print the failpoint's name.
    Print,
}

/// A condition for a term to fire.
#[derive(Debug)]
enum Limit {
    /// The number of remaining firings.
    Count(u64),
    /// The probability of firing, between 0 and 1.
    Probability(f64),
}

#[derive(Debug)]
struct Term {
    limits: Vec<Limit>,
    action: Action,
}

/// The terms of one failpoint.
#[derive(Debug)]
pub(crate) struct Terms {
    text: String,
    chain: Vec<Term>,
}

impl Terms {
    /// Parses terms. Returns `None` if they are malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let mut rest = text;
        let mut chain = vec![term(&mut rest)?];
        while !rest.is_empty() {
            rest = rest.strip_prefix("->")?;
            chain.push(term(&mut rest)?);
        }
        Some(Self {
            text: text.to_owned(),
            chain,
        })
    }

    /// Returns the terms as they were given.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the action of the first term that fires. `random` must yield numbers between 0 and
    /// 1.
    pub fn next(&mut self, mut random: impl FnMut() -> f64) -> Option<Action> {
        let due = self.chain.iter_mut().find_map(|term| {
            let due = term.limits.iter_mut().all(|limit| match limit {
                Limit::Probability(probability) => random() < *probability,
                Limit::Count(0) => false,
                Limit::Count(left) => {
                    *left -= 1;
                    true
                }
            });
            due.then_some(&term.action)
        });
        due.cloned()
    }
}

/// Consumes one term from the front of `rest`.
fn term(rest: &mut &str) -> Option<Term> {
    let mut limits = Vec::new();
    while rest.starts_with(|c: char| c.is_ascii_digit()) {
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(end);
        if let Some(after) = after.strip_prefix('*') {
            limits.push(Limit::Count(number.parse().ok()?));
            *rest = after;
        } else {
            *rest = after.strip_prefix('%')?;
            limits.push(Limit::Probability(number.parse::<f64>().ok()? / 100.0));
        }
    }
    let end = rest.find(|c: char| !c.is_ascii_lowercase());
    let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
    *rest = after;
    let value = value(rest)?;
    let text = |value| match value {
        Value::None => None,
        Value::Text(text) | Value::Other(text) => Some(text),
    };
    let action = match word {
        "off" => Action::Off,
        "return" => Action::Return(text(value)),
        "sleep" => Action::Sleep(duration(&value)?),
        "panic" => Action::Panic(text(value)),
        "print" => Action::Print,
        _ => return None,
    };
    Some(Term { limits, action })
}

/// The parenthesized argument of an action.
enum Value {
    None,
    Text(String),
    /// A number, `true` or `false`.
    Other(String),
}

/// Consumes an argument from the front of `rest`.
fn value(rest: &mut &str) -> Option<Value> {
    let Some(inside) = rest.strip_prefix('(') else {
        return Some(Value::None);
    };
    let (value, after) = if inside.starts_with('"') {
        let (literal, after) = inside.split_at(literal_end(inside)?);
        let text = String::from_utf8(go_compat::unquote(literal)?).ok()?;
        (Value::Text(text), after)
    } else {
        let (word, after) = inside.split_at(inside.find(')')?);
        let known = word.is_empty() || word == "true" || word == "false";
        if !known && word.parse::<i64>().is_err() {
            return None;
        }
        let value = if word.is_empty() {
            Value::None
        } else {
            Value::Other(word.to_owned())
        };
        (value, after)
    };
    *rest = after.strip_prefix(')')?;
    Some(value)
}

/// Returns the end offset of a double-quoted string.
fn literal_end(text: &str) -> Option<usize> {
    let mut escaped = false;
    let end = text.bytes().skip(1).position(|byte| {
        let is_closing_quote = byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        is_closing_quote
    });
    end.map(|end| end + 2)
}

/// Parses a Go duration string, or a number of milliseconds.
fn duration(value: &Value) -> Option<Duration> {
    match value {
        Value::None => None,
        Value::Text(text) => {
            let nanos = go_compat::parse_duration(text).ok()?;
            Some(Duration::from_nanos(u64::try_from(nanos).ok()?))
        }
        Value::Other(number) => number.parse().ok().map(Duration::from_millis),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the actions of `count` evaluations, with every probability check succeeding.
    fn passes(text: &str, count: usize) -> Vec<Option<Action>> {
        let mut terms = Terms::parse(text).unwrap();
        assert_eq!(terms.text(), text);
        (0..count).map(|_| terms.next(|| 0.0)).collect()
    }

    fn returned(text: &str) -> Action {
        Action::Return(Some(text.to_owned()))
    }

    #[test]
    fn parses_actions_with_arguments() {
        for (text, action) in [
            ("off", Action::Off),
            ("print", Action::Print),
            ("print()", Action::Print),
            ("panic", Action::Panic(None)),
            ("panic(\"why\")", Action::Panic(Some("why".into()))),
            ("sleep(\"2s\")", Action::Sleep(Duration::from_secs(2))),
            (
                "sleep(\"1m0.5s\")",
                Action::Sleep(Duration::from_millis(60_500)),
            ),
            ("sleep(100)", Action::Sleep(Duration::from_millis(100))),
            ("return", Action::Return(None)),
            ("return(\"\")", returned("")),
            ("return(true)", returned("true")),
            ("return(\"a \\\"b\\\\\")", returned("a \"b\\")),
            ("return(\"a)->off;b=c\")", returned("a)->off;b=c")),
        ] {
            assert_eq!(passes(text, 1), [Some(action)], "{text}");
        }
    }

    #[test]
    fn exhausted_count_falls_through_to_next_term() {
        let nap = Action::Sleep(Duration::from_millis(1));
        let end = returned("x");
        let actions = passes("2*sleep(1)->1*return(\"x\")", 4);
        assert_eq!(actions, [Some(nap.clone()), Some(nap), Some(end), None]);
        assert_eq!(passes("1*off->panic", 2)[1], Some(Action::Panic(None)));
        assert_eq!(passes("0*panic", 1), [None]);
    }

    #[test]
    fn percentage_fires_by_random_draw() {
        let mut terms = Terms::parse("30.0%print->5%2*off").unwrap();
        assert_eq!(terms.next(|| 0.29), Some(Action::Print));
        assert_eq!(terms.next(|| 0.31), None);
        let mut draws = [0.9, 0.04].into_iter();
        assert_eq!(terms.next(|| draws.next().unwrap()), Some(Action::Off));
        assert_eq!(
            Terms::parse("100%print").unwrap().next(|| 0.999),
            Some(Action::Print)
        );
        assert_eq!(Terms::parse("0.0%print").unwrap().next(|| 0.0), None);
    }

    #[test]
    fn rejects_malformed_terms() {
        for text in [
            "",
            " ",
            "nonsense",
            "Panic",
            "panicky",
            "panic(",
            "panic(why)",
            "panic(\"why)",
            "panic(\"why\"",
            "panic ->off",
            "panic->",
            "->panic",
            "panic,off",
            "1*",
            "1panic",
            "1.5*panic",
            "-1*panic",
            "30%",
            "%panic",
            "sleep",
            "sleep()",
            "sleep(true)",
            "sleep(\"long\")",
            "sleep(\"-1s\")",
            "sleep(-1)",
            "return(\"\\q\")",
            "return(\"\\xff\")",
            "99999999999999999999*off",
            "é",
            "1é",
        ] {
            assert!(Terms::parse(text).is_none(), "{text}");
        }
    }
}
