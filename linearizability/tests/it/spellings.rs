//! Checks that a history gets the same verdict in every supported syntax.

use std::assert_matches;

use linearizability::Verdict;
use linearizability::recorded::{Format, Initial, ModelName};

use crate::readers::{CAS, KV, MUTEX, broken, holds, judged, judged_from, refused};

/// Formats sequential calls in every syntax. Each call is a function name, its invocation value and its completion
/// value. The values are given as JSON.
fn spellings(calls: &[(&str, &str, &str)]) -> [String; 5] {
    let events = calls.iter().flat_map(|&(f, call, end)| [("invoke", f, call), ("ok", f, end)]);
    let lines = |line: &dyn Fn(&str, &str, &str) -> String| -> Vec<String> {
        events.clone().map(|(kind, f, value)| line(kind, f, value)).collect()
    };
    let edn = |value: &str| value.replace("null", "nil");
    let json = lines(&|kind, f, value| {
        format!(r#"{{"process": 0, "type": "{kind}", "f": "{f}", "value": {value}}}"#)
    });
    let maps = lines(&|kind, f, value| {
        format!("{{:process 0 :type :{kind} :f :{f} :value {}}}", edn(value))
    });
    let nemesis = r#"{"process": "nemesis", "type": "info", "value": {"cut": 1.5}}"#;
    [
        maps.join("\n"),
        lines(&|kind, f, value| format!("0\t:{kind}\t:{f}\t{}", edn(value))).join("\n"),
        json.join("\n"),
        format!("\u{feff}[\r\n{nemesis},{}\r\n]\r\n", json.join(",\r\n")),
        format!("[{}]", json.join(",").replace("\"ok\"", "\":ok\"")),
    ]
}

#[track_caller]
fn check(calls: &[(&str, &str, &str)], model: ModelName, is_linearizable: bool) {
    for text in spellings(calls) {
        let judgement = judged(&text, model);
        assert_eq!(judgement.operations, calls.len(), "{text}");
        match judgement.verdict {
            Verdict::Holds => assert!(is_linearizable, "{text}"),
            Verdict::Broken(_) => assert!(!is_linearizable, "{text}"),
            Verdict::Unknown(_) => panic!("{judgement}"),
        }
    }
}

#[test]
fn nil_read_after_a_write_is_a_lost_write_for_any_initial_value() {
    let initials = [Initial::Unset, Initial::Value(0), Initial::Value(1), Initial::Any];
    for value in ["0", "1", "\"a\""] {
        let lost = [("write", value, value), ("read", "null", value), ("read", "null", "null")];
        for text in spellings(&lost) {
            for initial in initials.map(Some).into_iter().chain([None]) {
                let (verdict, explains) = judged_from(&text, initial);
                assert!(matches!(verdict, Verdict::Broken(_)), "{initial:?}: {text}");
                assert_eq!(explains, None);
            }
        }
    }
    for nil in ["[7, null]", "null"] {
        check(&[("write", "[7, 1]", "[7, 1]"), ("read", "[7, null]", nil)], CAS, false);
    }
}

#[test]
fn nil_read_before_the_first_write_is_valid() {
    let [text, ..] = spellings(&[("read", "null", "null"), ("write", "1", "1")]);
    for initial in [None, Some(Initial::Value(0))] {
        assert_eq!(judged_from(&text, initial), (Verdict::Holds, Some(Initial::Unset)));
    }
    assert_matches!(judged_from(&text, Some(Initial::Value(5))).0, Verdict::Broken(_));
}

#[test]
fn registers_hold_strings_and_other_scalars() {
    for (old, new) in [("\"a\"", "\"b c\""), ("1", "\"1\""), ("true", "false"), ("0.5", "1.5")] {
        let pair = format!("[{old}, {new}]");
        let history = |seen| [("write", old, old), ("cas", &pair, &pair), ("read", "null", seen)];
        check(&history(new), CAS, true);
        check(&history(old), CAS, false);
    }
}

#[test]
fn cas_value_may_be_a_triple_of_key_old_value_and_new_value() {
    let history = |cas, seen| {
        [("write", "[\"k\", 1]", "[\"k\", 1]"), ("cas", cas, cas), ("read", "[\"k\", null]", seen)]
    };
    check(&history("[\"k\", 1, 2]", "[\"k\", 2]"), CAS, true);
    check(&history("[\"k\", 1, 2]", "[\"k\", 1]"), CAS, false);
    check(&history("[\"j\", null, 2]", "[\"k\", 1]"), CAS, true);
    let keyed = "{:process 0 :type :invoke :f :cas :key 7 :value [7 nil 2]}
                 {:process 0 :type :ok :f :cas :key 7 :value [7 nil 2]}";
    holds(keyed, CAS, Format::KvMap);
    refused(keyed.replace("[7", "[8"), CAS, 1, "expected [FROM TO]");
}

#[test]
fn get_of_nil_means_the_key_is_absent() {
    let (get, put) = (("get", "[1, null]", "[1, null]"), ("put", "[1, \"a\"]", "[1, \"a\"]"));
    check(&[get, put], KV, true);
    check(&[put, get], KV, false);
    let [ambiguous, ..] = spellings(&[("put", "[1, \"\"]", "[1, \"\"]"), get]);
    refused(ambiguous, KV, 4, "found nil, expected a string");
}

#[test]
fn fencing_tokens_are_read_from_json_objects() {
    let acquire = |token| ("acquire", "null", token);
    let calls = [acquire("{\"fence\": 5}"), ("release", "null", "null"), acquire("{\"fence\": 4}")];
    let [_, _, json, ..] = spellings(&calls);
    broken(&json, MUTEX);
    holds(&json.replace('4', "6"), MUTEX, Format::Edn);
}

#[test]
fn concatenated_logs_do_not_hide_a_lost_write() {
    let text = "{:process 1 :type :invoke :f :read :time 30}
                {:process 1 :type :ok :f :read :value nil :time 40}
                {:process 0 :type :invoke :f :write :value 1 :time 10}
                {:process 0 :type :ok :f :write :value 1 :time 20}";
    refused(text, CAS, 4, "in line 1, expected events sorted by time");
    holds(&text.replace("20", "35"), CAS, Format::Edn);
}

#[test]
fn malformed_json_is_refused_with_its_line() {
    let first = "[{\"process\": 0, \"type\": \"invoke\", \"f\": \"read\"},\n";
    for (rest, line, told) in [
        ("", 2, "found the end, expected `]`"),
        ("{\"process\": 0,\n\"ty", 3, "EOF while parsing"),
        ("{\"process\": 0}]", 2, "missing field `type`"),
        ("{\"process\": 0, \"process\": 1}]", 2, "duplicate field `process`"),
        ("{\"process\": 0, \"type\": \"ok\"}]", 2, "an object without \"f\""),
        ("{\"process\": 0, \"type\": \"done\", \"f\": \"read\"}]", 2, "expected a type"),
        ("7]", 2, "found `7`, expected JSON objects"),
    ] {
        refused(format!("{first}{rest}"), CAS, line, told);
    }
}
