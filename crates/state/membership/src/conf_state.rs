//! JSON encoding of the conf state.

use api::raftpb::ConfState;
use serde_json::Value;

use crate::json::{bool_field, field, object};

/// Serializes the conf state as it is stored in the backend's `meta` bucket.
pub fn conf_state_json(state: &ConfState) -> Vec<u8> {
    let mut out = String::from("{");
    for (key, ids) in [
        ("voters", &state.voters),
        ("learners", &state.learners),
        ("voters_outgoing", &state.voters_outgoing),
        ("learners_next", &state.learners_next),
    ] {
        if ids.is_empty() {
            continue;
        }
        out.push('"');
        out.push_str(key);
        out.push_str("\":[");
        let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
        out.push_str(&ids.join(","));
        out.push_str("],");
    }
    out.push_str("\"auto_leave\":");
    out.push_str(if state.auto_leave { "true}" } else { "false}" });
    out.into_bytes()
}

/// Parses the stored conf state. Returns `None` if it is malformed or has no voters.
pub(crate) fn parse_conf_state(json: &[u8]) -> Option<ConfState> {
    let map = object(json).ok()?;
    let ids = |key| match field(&map, key) {
        Some(list) => list.as_array()?.iter().map(Value::as_u64).collect(),
        None => Some(Vec::new()),
    };
    let state = ConfState {
        voters: ids("voters")?,
        learners: ids("learners")?,
        voters_outgoing: ids("voters_outgoing")?,
        learners_next: ids("learners_next")?,
        auto_leave: bool_field(&map, "auto_leave").ok()?,
    };
    (!state.voters.is_empty()).then_some(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_etcd_record() {
        let state = ConfState {
            voters: vec![7073261771659850901],
            learners: vec![7203406588679386457],
            ..ConfState::default()
        };
        assert_eq!(
            conf_state_json(&state),
            br#"{"voters":[7073261771659850901],"learners":[7203406588679386457],"auto_leave":false}"#
        );
        assert_eq!(parse_conf_state(&conf_state_json(&state)), Some(state));
        for malformed in ["", "{}", r#"{"voters":1}"#, r#"{"voters":[-1]}"#] {
            assert_eq!(parse_conf_state(malformed.as_bytes()), None);
        }
        assert_eq!(
            conf_state_json(&ConfState::default()),
            br#"{"auto_leave":false}"#
        );
    }
}
