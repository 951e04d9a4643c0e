//! End-to-end tests of the parser with a small example program.

use std::io::Write as _;

use crate::{Command, Echo, Failure, Flag, Layout, Output, Program, completion, exit};

const SIZE: Flag<i64> = Flag::int("size", 3, "how big").short('s');
const LOUD: Flag<bool> = Flag::switch("loud", "shout").short('l');
const PLACES: Flag<Vec<String>> = Flag::list("places", &["here"], "where");
const WAY: Flag<String> = Flag::text("way", "", "how").values(&["fast", "slow"]);
const DIR: Flag<String> = Flag::text("dir", "", "what").required();

fn program() -> Program {
    let show = Command::new("show <key> [options]", "Shows")
        .flag(&SIZE)
        .flag(&LOUD)
        .flag(&WAY)
        .run(|call| {
            let size = call.flags.get(&SIZE);
            let loud = call.flags.get(&LOUD);
            let places = call.flags.get(&PLACES).join("+");
            let words = call.string_args().join(" ");
            writeln!(call.out, "{size} {loud} {places} {words} {:?}", call.dash)?;
            Ok(())
        });
    let clean = Command::new("clean", "Cleans")
        .flag(&DIR)
        .exactly(0)
        .run(|_| Err(Failure::arguments("nothing to clean")));
    let group = Command::new("group", "Has others")
        .command(clean)
        .retired("gone", "`gone` is gone: use `clean`");
    let root = Command::new("tool", "Does things.")
        .shared_flag(&PLACES)
        .command(show)
        .command(group)
        .command(completion("tool"));
    let layout = Layout {
        describes: true,
        ..Layout::default()
    };
    Program::new(root, layout)
}

/// Returns the exit code, standard output and standard error.
fn run(program: &Program, line: &[&str]) -> (u8, String, String) {
    let (out, err) = Output::memory();
    let args: Vec<Vec<u8>> = line.iter().map(|word| word.as_bytes().to_vec()).collect();
    let code = program.run(&args, out.clone(), err.clone());
    let text = |output: &Output| String::from_utf8(output.written()).unwrap();
    (code, text(&out), text(&err))
}

#[test]
fn parses_typed_flags_in_any_position() {
    for (line, want) in [
        (&["show", "a"][..], "3 false here a None"),
        (&["sh", "-ls", "0x10", "a", "b"], "16 true here a b None"),
        (
            &["--places=a,b", "show", "x", "--places", "c", "-s=4"],
            "4 false a+b+c x None",
        ),
        (
            &["show", "-s5", "x", "--loud=F", "--", "-l"],
            "5 false here x -l Some(1)",
        ),
    ] {
        let want = (0, format!("{want}\n"), String::new());
        assert_eq!(run(&program(), line), want, "{line:?}");
    }
}

#[test]
fn error_messages_match_pflag() {
    for (line, want) in [
        (&["show", "--foo"][..], "unknown flag: --foo"),
        (&["show", "-lx"], "unknown shorthand flag: 'x' in -x"),
        (&["show", "-s"], "flag needs an argument: 's' in -s"),
        (&["show", "--size"], "flag needs an argument: --size"),
        (&["show", "---x"], "bad flag syntax: ---x"),
        (
            &["show", "-s", "x"],
            "invalid argument \"x\" for \"-s, --size\" flag: strconv.ParseInt: parsing \"x\": invalid syntax",
        ),
        (&["group", "clean"], "required flag(s) \"dir\" not set"),
        (&["group", "clean", "x"], "accepts 0 arg(s), received 1"),
        (
            &["completion", "foo"],
            "invalid argument \"foo\" for \"tool completion\"",
        ),
    ] {
        let (code, out, err) = run(&program(), line);
        assert_eq!((code, out.as_str()), (exit::ERROR, ""), "{line:?}");
        assert!(
            err.starts_with(&format!("Error: {want}\nUsage:\n  tool ")),
            "{err}"
        );
    }
    let (code, _, err) = run(&program(), &["group", "clean", "--dir=x"]);
    assert_eq!(
        (code, err.as_str()),
        (exit::BAD_ARGUMENTS, "Error: nothing to clean\n")
    );
}

#[test]
fn suggests_similar_commands_and_explains_retired_ones() {
    let mut program = program();
    program.echo = Echo::Error;
    let (code, _, err) = run(&program, &["shew"]);
    let message = "Error: unknown command \"shew\" for \"tool\"\n\nDid you mean this?\n\tshow\n\n";
    assert_eq!(
        (code, err),
        (
            1,
            format!("{message}Run 'tool --help' for usage.\n{message}")
        )
    );
    let (code, out, err) = run(&program, &["group", "gone"]);
    assert_eq!((code, out.as_str()), (1, ""));
    assert!(err.ends_with("`gone` is gone: use `clean`\n"), "{err}");
}

#[test]
fn unknown_subcommands_fail_but_a_bare_group_prints_its_help() {
    for (line, heading) in [
        (&["group", "claen"][..], "Did you mean this?"),
        (&["group", "claen", "--dir=x"], "Did you mean this?"),
        (&["group", "--", "claen"], "Did you mean this?"),
        (&["group", "other"], "Its commands are:"),
        (&["group", ""], "Its commands are:"),
    ] {
        let (code, out, err) = run(&program(), line);
        assert_eq!((code, out.as_str()), (exit::ERROR, ""), "{line:?}");
        let expected = format!("for \"tool group\"\n\n{heading}\n\tclean\n");
        assert!(err.contains(&expected), "{err}");
    }
    let (code, out, err) = run(&program(), &["group"]);
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(
        out.starts_with("Has others\n\nUsage:\n  tool group [command]\n"),
        "{out}"
    );
}

#[test]
fn completes_commands_flags_and_values() {
    let (_, out, _) = run(&program(), &["__complete", "show", "--way", ""]);
    assert_eq!(out, "fast\nslow\n:0\n");
    let (_, out, _) = run(&program(), &["__complete", "show", "--l"]);
    assert_eq!(out, "--loud\tshout\n:4\n");
    let (_, out, _) = run(&program(), &["__completeNoDesc", "g"]);
    assert_eq!(out, "group\n:4\n");
    assert!(
        program()
            .manual()
            .contains("\\fB\\-s, \\-\\-size\\fR \\fIint\\fR\nhow big (default 3)")
    );
}
