//! Generated requests: input that every route rejects, JSON encoding variants, and random bodies.

use primitives::Rng;

use super::runner::Step;

/// Every route, with the first field of its request.
const ROUTES: [(&str, &str); 51] = [
    ("kv/range", "key"),
    ("kv/put", "key"),
    ("kv/deleterange", "key"),
    ("kv/txn", "compare"),
    ("kv/compaction", "revision"),
    ("watch", "create_request"),
    ("lease/grant", "TTL"),
    ("lease/revoke", "ID"),
    ("kv/lease/revoke", "ID"),
    ("lease/keepalive", "ID"),
    ("lease/timetolive", "ID"),
    ("kv/lease/timetolive", "ID"),
    ("lease/leases", ""),
    ("kv/lease/leases", ""),
    ("cluster/member/add", "peerURLs"),
    ("cluster/member/remove", "ID"),
    ("cluster/member/update", "ID"),
    ("cluster/member/list", "linearizable"),
    ("cluster/member/promote", "ID"),
    ("maintenance/alarm", "action"),
    ("maintenance/status", ""),
    ("maintenance/defragment", ""),
    ("maintenance/hash", ""),
    ("maintenance/hashkv", "revision"),
    ("maintenance/snapshot", ""),
    ("maintenance/transfer-leadership", "targetID"),
    ("maintenance/downgrade", "action"),
    ("auth/enable", ""),
    ("auth/disable", ""),
    ("auth/status", ""),
    ("auth/authenticate", "name"),
    ("auth/user/add", "name"),
    ("auth/user/get", "name"),
    ("auth/user/list", ""),
    ("auth/user/delete", "name"),
    ("auth/user/changepw", "name"),
    ("auth/user/grant", "user"),
    ("auth/user/revoke", "name"),
    ("auth/role/add", "name"),
    ("auth/role/get", "role"),
    ("auth/role/list", ""),
    ("auth/role/delete", "role"),
    ("auth/role/grant", "name"),
    ("auth/role/revoke", "role"),
    ("lock/lock", "name"),
    ("lock/unlock", "key"),
    ("election/campaign", "name"),
    ("election/proclaim", "leader"),
    ("election/leader", "name"),
    ("election/observe", "name"),
    ("election/resign", "leader"),
];

/// Returns methods and bodies that no route accepts.
pub fn invalid_requests() -> Vec<Step> {
    let mut steps = Vec::new();
    for (route, field) in ROUTES {
        for method in ["GET", "DELETE"] {
            steps.push(Step::new(method, &format!("/v3/{route}"), ""));
        }
        steps.push(Step::post(&format!("{route}/"), "{}"));
        if matches!(route, "watch" | "lease/keepalive") {
            // Stele reports an error for a stream that starts with garbage; etcd sends nothing.
            continue;
        }
        for body in ["null", "[]", "5", "{", "{]", "x", "\"", "{\"a\":1,}"] {
            steps.push(Step::post(route, body));
        }
        if !field.is_empty() {
            for value in ["[[]]", "{\"a\":}", "1e", "\"\\ud800\"", "{},{}"] {
                steps.push(Step::post(route, format!("{{\"{field}\":{value}}}")));
            }
            steps.push(Step::post(
                route,
                format!("{{\"{field}\":null,\"{field}\":null}}"),
            ));
            let mut bad = format!("{{\"{field}\":\"").into_bytes();
            bad.extend(b"\xff\"}");
            steps.push(Step::post(route, bad));
        }
    }
    steps
}

/// Returns valid and invalid encodings of numbers, strings and whole documents.
pub fn encoding_variants() -> Vec<Step> {
    let mut steps = vec![Step::post("kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#)];
    let numbers = [
        "5",
        "5.0",
        "5e0",
        "0.5e1",
        "5.5",
        "-1",
        "-0",
        "-0.0",
        "0.0",
        "0e400",
        "0e99999999999",
        "1e-1",
        "10e-1",
        "1.50e1",
        "0.00001e5",
        "1e400",
        "0.1e400",
        "1e18",
        "1e19",
        "9223372036854775807",
        "9223372036854775808",
        "-9223372036854775808",
        "-9223372036854775809",
        "10000000000000000000000e-10",
        "92233720368547758070e-1",
        "01",
        "+1",
        ".5",
        "5.",
        "1e",
        "1e+",
        "-",
        "NaN",
        "0x10",
        "true",
        "false",
        "null",
        "{}",
        "[1]",
        "[]",
        r#""5""#,
        r#""5.0""#,
        r#""5e1""#,
        r#"" 5""#,
        r#""5 ""#,
        r#""""#,
        r#""abc""#,
        r#""5,""#,
        r#""5{""#,
        r#""5 6""#,
        r#""5x""#,
        r#""01""#,
        r#""+1""#,
        r#""-1""#,
        r#""-""#,
        r#""0x10""#,
        r#""NaN""#,
        r#""Infinity""#,
        r#""true""#,
        r#""null""#,
        r#""\u0035""#,
        r#""\"5\"""#,
        r#""[5""#,
        r#""5\u0000""#,
        r#""é""#,
        r#""9223372036854775808""#,
        r#""\t5""#,
        r#""1e1""#,
        r#""5.""#,
        r#""1e""#,
    ];
    for number in numbers {
        for (field, before) in [
            ("limit", ""),
            ("sort_order", ""),
            ("min_mod_revision", "\n "),
        ] {
            let body = format!("{{\"key\":\"Zm9v\",{before}\"{field}\":{number}}}");
            steps.push(Step::post("kv/range", body));
        }
        let body = format!("{{\"ID\":{number}}}");
        steps.push(Step::post("cluster/member/promote", body));
    }
    let texts = [
        "",
        "Zm9v",
        "Zg==",
        "Zg",
        "Zg=",
        "Zm9",
        "_-8=",
        "_-8",
        "/+8=",
        "_+8=",
        "Zm9v\\n",
        "Z\\nm9v",
        "Z m9v",
        "!!!",
        "A",
        "AB==",
        "====",
        "A===",
        "QUI=QUI=",
        "QQ===",
        "QQ==\\n",
        "QQ=\\n=",
        "Q=Q=",
        "-_==",
        "+-==",
        "\\n\\n\\n\\n",
        "\\u005am9v",
        "\\uZZZZ",
        "\\x",
        "a\nb",
        "\x01",
        "\\ud800",
        "\\ud800\\udc00",
        "\\ud800xxxxxxx",
        "\\ud800\\u0041",
        "\\udc00\\ud800",
        "\\ud83d\\ude00",
        "\\/\\\"\\\\\\b\\f\\r\\t",
        "é",
        "\u{1f600}",
        "\u{7f}",
        "\\u0000",
        "Zm9v=",
    ];
    for text in texts {
        steps.push(Step::post("kv/range", format!("{{\"key\":\"{text}\"}}")));
        steps.push(Step::post(
            "kv/range",
            format!("{{\"key\":\"Zm9v\",\"x\":[\"{text}\"]}}"),
        ));
        steps.push(Step::post(
            "kv/range",
            format!("{{\"key\":\"Zm9v\",\"limit\":\"{text}\"}}"),
        ));
        steps.push(Step::post(
            "auth/user/get",
            format!("{{\"name\":\"{text}\"}}"),
        ));
        steps.push(Step::post(
            "kv/range",
            format!("{{\"key\":\"Zm9v\",\"sort_order\":\"{text}\"}}"),
        ));
    }
    for body in DOCUMENTS {
        steps.push(Step::post("kv/range", *body));
    }
    steps.extend(sizes());
    steps
}

const DOCUMENTS: &[&str] = &[
    "",
    " \n",
    " null ",
    "true",
    "}",
    "{\"key\"",
    "{\"key\":",
    "{\"key\":\"Zm9v\",}",
    "{\"key\":\"Zm9v\"} garbage",
    "{\"key\":\"Zm9v\"}{\"key\":1}",
    "{\"key\":\"Zm9v\",\"key\":\"Zm9v\"}",
    "{\"range_end\":\"\",\"rangeEnd\":\"\"}",
    "{\"KEY\":\"Zm9v\"}",
    "{\"key\":\"Zm9v\",\"nope\":{\"a\":[1,2,{\"b\":null}]},\"nope\":2}",
    "{\"key\":\"Zm9v\",\"@type\":\"x\",\"[a.b]\":1,\"\":2,\"1\":3}",
    "{key:1}",
    "{'key':1}",
    "{\"key\":\"Zm9v\" \"limit\":1}",
    "{\"key\" \"Zm9v\"}",
    "{\"key\":\"Zm9v\"]",
    "/* c */{}",
    "{\"key\":\"Zm9v\"/**/}",
    "\u{feff}{}",
    "\n\n{\"key\":\n  5}",
    "{\n\"key\":\n  \"é!\"}",
    "{\"é\":5,\"key\":7}",
    "{\"key\":\"Zm9v\",\"serializable\":\"true\"}",
    "{\"key\":\"Zm9v\",\"serializable\":tru}",
    "{\"key\":\"Zm9v\",\"sortTarget\":\"value\"}",
    "truex",
    "nulx",
    "-x",
    "\"ab\\",
    "\"ab\\u12",
];

/// Returns very large and deeply nested bodies.
fn sizes() -> Vec<Step> {
    let mut steps = Vec::new();
    for depth in [40, 9_999, 10_000, 10_001, 100_000] {
        let unknown = format!("{{\"x\":{}{}}}", "[".repeat(depth), "]".repeat(depth));
        steps.push(Step::post("kv/txn", unknown));
        steps.push(Step::post("kv/txn", "[".repeat(depth)));
    }
    for depth in [1, 10, 40, 100, 128, 130] {
        let open = "{\"success\":[{\"request_txn\":".repeat(depth);
        let close = "}]}".repeat(depth);
        steps.push(Step::post("kv/txn", format!("{open}{{}}{close}")));
    }
    for length in [
        1_000_000, 1_572_500, 1_572_864, 2_097_000, 2_097_152, 3_000_000,
    ] {
        let value = "QUJD".repeat(length / 3);
        steps.push(Step::post(
            "kv/put",
            format!("{{\"key\":\"YmlnCg==\",\"value\":\"{value}\"}}"),
        ));
    }
    steps.push(Step::post("kv/range", "{\"key\":\"YmlnCg==\"}"));
    let blanks = format!("{}{{\"key\":\"Zm9v\"}}", " ".repeat(5_000_000));
    steps.push(Step::post("kv/range", blanks));
    let list = "{\"compare\":[".to_owned() + &"{},".repeat(10_000) + "{}]}";
    steps.push(Step::post("kv/txn", list));
    steps
}

/// Returns random KV requests, most of them valid or nearly valid.
pub fn generated(seed: u64, count: usize) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    (0..count)
        .map(|_| {
            let (route, body) = match rng.below(10) {
                0..4 => ("kv/put", object(&mut rng, PUT, 0)),
                4..7 => ("kv/range", object(&mut rng, RANGE, 0)),
                7 => ("kv/deleterange", object(&mut rng, DELETE, 0)),
                _ => ("kv/txn", object(&mut rng, TXN, 0)),
            };
            Step::post(route, maybe_mutate(&mut rng, &body))
        })
        .collect()
}

/// Routes excluded from noise: they do not respond to garbage, or they generate server-specific
/// IDs.
const EXCLUDED_ROUTES: [&str; 7] = [
    "watch",
    "lease/grant",
    "lease/keepalive",
    "maintenance/snapshot",
    "lock/lock",
    "election/campaign",
    "election/observe",
];

/// Returns malformed bodies for all routes: random bytes, JSON tokens in random order, and valid
/// requests with mutated bytes.
pub fn noise(seed: u64, count: usize) -> Vec<Step> {
    const TOKENS: [&str; 20] = [
        "{", "}", "[", "]", ":", ",", "\"", "\"key\"", "\"ID\"", "\"name\"", "1", "-", "e5", ".",
        "null", "true", "\\", "\\ud83d", "\u{1}", "é",
    ];
    let mut rng = Rng::new(seed);
    let routes: Vec<&str> = ROUTES
        .iter()
        .map(|(route, _)| *route)
        .filter(|route| !EXCLUDED_ROUTES.contains(route))
        .collect();
    // A new store accepts a compaction to revision 0, whose hash etcd then returns for the latest revision.
    let compaction = Step::post("kv/compaction", r#"{"revision":1}"#);
    let noise = (0..count).map(|_| {
        let route = rng.pick(&routes).to_owned();
        let body = match rng.below(3) {
            0 => (0..rng.below(40)).map(|_| rng.bits() as u8).collect(),
            1 => {
                let tokens: Vec<&str> = (0..rng.below(12)).map(|_| rng.pick(&TOKENS)).collect();
                tokens.concat().into_bytes()
            }
            _ => {
                let mut body = object(&mut rng, TXN, 0).into_bytes();
                for _ in 0..=rng.below(3) {
                    let at = rng.below(body.len());
                    body[at] = rng.bits() as u8;
                }
                body
            }
        };
        Step::post(&route, body)
    });
    std::iter::once(compaction).chain(noise).collect()
}

type Fields = &'static [(&'static str, Value)];

#[derive(Clone, Copy)]
enum Value {
    Key,
    Number,
    Flag,
    Name(&'static [&'static str]),
    List(Fields),
    Object(Fields),
}

const PUT: Fields = &[
    ("key", Value::Key),
    ("value", Value::Key),
    ("prev_kv", Value::Flag),
    ("prevKv", Value::Flag),
];
const ORDERS: &[&str] = &["\"NONE\"", "\"ASCEND\"", "\"DESCEND\"", "1", "\"2\"", "7"];
const TARGETS: &[&str] = &["\"KEY\"", "\"MOD\"", "\"CREATE\"", "3", "0", "\"MOOD\""];
const RANGE: Fields = &[
    ("key", Value::Key),
    ("range_end", Value::Key),
    ("rangeEnd", Value::Key),
    ("limit", Value::Number),
    ("sort_order", Value::Name(ORDERS)),
    ("sort_target", Value::Name(TARGETS)),
    ("serializable", Value::Flag),
    ("keysOnly", Value::Flag),
    ("count_only", Value::Flag),
];
const DELETE: Fields = &[
    ("key", Value::Key),
    ("range_end", Value::Key),
    ("prev_kv", Value::Flag),
];
const RESULTS: &[&str] = &["\"EQUAL\"", "\"GREATER\"", "\"LESS\"", "\"NOT_EQUAL\"", "2"];
const COMPARED: &[&str] = &["\"VERSION\"", "\"CREATE\"", "\"MOD\"", "\"VALUE\"", "4"];
const COMPARE: Fields = &[
    ("key", Value::Key),
    ("result", Value::Name(RESULTS)),
    ("target", Value::Name(COMPARED)),
    ("version", Value::Number),
    ("createRevision", Value::Number),
    ("value", Value::Key),
];
const OPERATION: Fields = &[
    ("request_put", Value::Object(PUT)),
    ("requestRange", Value::Object(RANGE)),
    ("request_delete_range", Value::Object(DELETE)),
];
const TXN: Fields = &[
    ("compare", Value::List(COMPARE)),
    ("success", Value::List(OPERATION)),
    ("failure", Value::List(OPERATION)),
];

fn object(rng: &mut Rng, fields: Fields, depth: usize) -> String {
    let mut out = String::from("{");
    let single = std::ptr::eq(fields, OPERATION) && !rng.chance(5);
    let only = rng.below(fields.len());
    for (at, (name, value)) in fields.iter().enumerate() {
        let wanted = if single {
            at == only
        } else {
            at == 0 || rng.chance(35)
        };
        if !wanted {
            continue;
        }
        if out.len() > 1 {
            out.push_str(rng.pick(&[",", ", ", ",\n"]));
        }
        out.extend(["\"", name, "\":", &random_value(rng, *value, depth)]);
    }
    out.push('}');
    out
}

fn random_value(rng: &mut Rng, value: Value, depth: usize) -> String {
    if rng.chance(3) {
        let odd = [
            "null",
            "5",
            "\"x\"",
            "{}",
            "[]",
            "true",
            "1.5",
            "\"\\u0041\"",
        ];
        return rng.pick(&odd).to_owned();
    }
    match value {
        Value::Key => {
            let keys = [
                "\"YQ==\"", "\"Yg\"", "\"YWI=\"", "\"Yw==\"", "\"AA==\"", "\"\"", "\"_w\"",
            ];
            rng.pick(&keys).to_owned()
        }
        Value::Number => match rng.below(3) {
            0 => rng.between(-2, 9).to_string(),
            1 => format!("\"{}\"", rng.between(-2, 9)),
            _ => format!("{}e0", rng.between(0, 5)),
        },
        Value::Flag => rng.pick(&["true", "false"]).to_owned(),
        Value::Name(names) => rng.pick(names).to_owned(),
        Value::Object(fields) => object(rng, fields, depth + 1),
        Value::List(fields) => {
            let items: Vec<String> = (0..rng.below(4))
                .map(|_| object(rng, fields, depth + 1))
                .collect();
            format!("[{}]", items.join(","))
        }
    }
}

/// Occasionally removes or inserts a character, or truncates the body.
fn maybe_mutate(rng: &mut Rng, body: &str) -> String {
    let mut chars: Vec<char> = body.chars().collect();
    if rng.chance(12) && !chars.is_empty() {
        let at = rng.below(chars.len());
        match rng.below(3) {
            0 => {
                chars.remove(at);
            }
            1 => chars.insert(
                at,
                rng.pick(&['{', '}', '"', ',', ':', '1', '[', '\\', 'é']),
            ),
            _ => chars.truncate(at),
        }
    }
    chars.into_iter().collect()
}
