"""A mutant: one small change to the product's code, which some test should notice."""

import re
from dataclasses import dataclass
from typing import Any, Literal

# What caught the mutant. `hang` means that its crate's tests timed out.
Outcome = Literal["unviable", "crate", "hang", "sim", "e2e", "missed"]
SWITCHES = "STELE_MUTANTS"


@dataclass
class Mutant:
    name: str
    file: str
    # The enclosing function's text without and with the change, or nothing for a constant.
    original: str
    changed: str
    outcome: Outcome = "missed"
    # The simulation or end-to-end test that caught it.
    test: str = ""

    @staticmethod
    def of(listed: dict[str, Any], source: str) -> Mutant:
        """Converts an entry of `cargo mutants --list --json`, given the text of its file."""
        if not listed["function"]:
            return Mutant(listed["name"], listed["file"], "", "")
        begin, end = offsets(listed["function"]["span"], source)
        first, last = offsets(listed["span"], source)
        changed = source[begin:first] + listed["replacement"] + source[last:end]
        return Mutant(listed["name"], listed["file"], source[begin:end], changed)

    def can_be_switched(self) -> bool:
        """A constant cannot depend on the environment, and two closures never have the same type."""
        return bool(self.original) and not re.search(r"\bconst fn\b|-> .*\bimpl\b", split(self.original)[0])


def offsets(span: dict[str, dict[str, int]], source: str) -> tuple[int, int]:
    lines = source.split("\n")
    begin, end = (
        sum(len(line) + 1 for line in lines[: it["line"] - 1]) + it["column"] - 1 for it in (span["start"], span["end"])
    )
    return begin, end


def split(function: str) -> tuple[str, str]:
    """Splits a formatted function at the opening brace of its body."""
    brace = re.search(r"^(?! *//).*\{$", function, re.MULTILINE)
    if not brace:
        raise ValueError(f"this function has no body: {function}")
    return function[: brace.end() - 1], function[brace.end() - 1 :]


def with_switches(source: str, mutants: dict[int, Mutant]) -> str:
    """Returns a file's text in which each mutant takes effect if the variable `SWITCHES` lists its number."""
    for original in dict.fromkeys(it.original for it in mutants.values()):
        head, body = split(original)
        branches = "".join(
            f"if {switch(number)} {split(it.changed)[1]} else "
            for number, it in mutants.items()
            if it.original == original
        )
        if source.count(original) != 1:
            raise ValueError(f"this function is not in its file exactly once: {head}")
        source = source.replace(original, f"{head}{{ {branches}{body} }}")
    return source


def switch(number: int) -> str:
    is_listed = f'std::env::var("{SWITCHES}").is_ok_and(|it| it.split(\' \').any(|it| it == "{number}"))'
    return f"{{ static ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); *ON.get_or_init(|| {is_listed}) }}"
