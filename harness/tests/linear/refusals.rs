//! What is no history, or not one of the model that is asked for: the readers refuse it, and say in which line.

use harness::checkers::linear::Limits;
use harness::checkers::recorded::{Format, ModelName, RecordedError, judge};
use proptest::prelude::*;

use crate::readers::{CAS, log, refused};

#[test]
fn a_file_without_an_event_has_no_verdict() {
    for nothing in
        ["", " \n\t\n", "; only a comment\n", "[]", "()", "[{:process :nemesis :type :info}]"]
    {
        refused(nothing.as_bytes(), CAS, None, "nothing to judge");
    }
    let nemesis = log(&[":nemesis :info :start nil"]);
    refused(nemesis.as_bytes(), CAS, None, "nothing to judge");
    let none = judge(b"", Some(Format::JepsenLog), CAS, Limits::default());
    assert_eq!(none.unwrap_err(), RecordedError::Empty);
}

#[test]
fn what_is_no_history_is_refused_with_its_line() {
    refused(b"INFO\n\xff\n", CAS, Some(2), "not UTF-8");
    refused(b"\n# Readme\n", CAS, Some(2), "found `Readme`, expected a map");
    refused(b"\nReadme\n", CAS, Some(2), "expected `INFO` (jepsen-log), `{` (kv-map) or `[` (edn)");
    refused(
        b"INFO jepsen.core - hello\n",
        CAS,
        Some(1),
        "expected `INFO jepsen.util - PROC TYPE F VALUE`",
    );
    refused(b"INFO jepsen.util\n", CAS, Some(1), "PROC TYPE F VALUE");
    refused(b"[1 2]", CAS, Some(1), "found 1, expected a map");
    refused(b"[{:type :invoke}]", CAS, Some(1), "a map without :process");
    refused(b"[{:process 1 :type :maybe :f :read}]", CAS, Some(1), "found :maybe, expected a type");
    refused(
        b"[{:process 1 :type :invoke :f 3}]",
        CAS,
        Some(1),
        "found 3, expected a keyword as :f",
    );
    refused(b"[{:process 1 :process 2}]", CAS, Some(1), ":process twice");
}

#[test]
fn what_was_cut_off_is_refused() {
    let event = "{:process 1 :type :invoke :f :read}";
    refused(format!("[{event}\n").as_bytes(), CAS, Some(2), "found the end, expected `]`");
    refused(b"[{:process 1", CAS, Some(1), "found the end, expected `}`");
    refused(b"[{:process", CAS, Some(1), "found the end, expected `}`");
    refused(b"[{:process }]", CAS, Some(1), "found `}`, expected the value of :process");
    refused(b"[\"abc", CAS, Some(1), "found the end, expected `\"`");
    refused(b"[\"a\\u12", CAS, Some(1), "found another escape");
    let call = log(&["1 :invoke :cas [1"]);
    refused(call.trim_end().as_bytes(), CAS, Some(1), "found the end, expected `]`");
    refused(
        log(&["0 :invoke :read nil", "1 :invoke :read"]).as_bytes(),
        CAS,
        Some(2),
        "the end of the line",
    );
    let unfinished = "{:process 7 :type :invoke :f :get :key \"a\" :value nil}\n";
    refused(unfinished.as_bytes(), ModelName::Kv, Some(1), "no answer to this call of process 7");
}

#[test]
fn what_makes_no_sense_is_refused() {
    let twice = log(&["0 :invoke :read nil", "1 :invoke :read nil", "0 :invoke :read nil"]);
    let error =
        refused(twice.as_bytes(), CAS, Some(3), "expected the completion of its call in line 1");
    assert_eq!(error, RecordedError::DoubleInvocation { line: 3, process: 0, open: 1 });
    refused(log(&["0 :ok :read nil"]).as_bytes(), CAS, Some(1), "expected a call of it before");
    let other = log(&["0 :invoke :read nil", "0 :ok :write 1"]);
    refused(other.as_bytes(), CAS, Some(2), "found the completion of :write by process 0");
    let other = log(&["0 :invoke :write 1", "0 :ok :write 2"]);
    refused(other.as_bytes(), CAS, Some(2), "found 2, expected 1, as invoked in line 1");
    let other =
        "{:process 0 :type :invoke :f :get :key \"a\"} {:process 0 :type :ok :f :get :key \"b\"}";
    refused(other.as_bytes(), ModelName::Kv, Some(1), "of :get of key \"b\"");
    let many = log(&["99999999999999999999 :invoke :read nil"]);
    refused(many.as_bytes(), CAS, Some(1), "at most 64 bits");
    refused(log(&["-1 :invoke :read nil"]).as_bytes(), CAS, Some(1), "a number from zero on");
    refused(
        log(&["0 :invoke :write nil"]).as_bytes(),
        CAS,
        Some(1),
        "found nil, expected a number",
    );
    refused(log(&["0 :invoke :cas [1 2 3 4]"]).as_bytes(), CAS, Some(1), "expected [FROM TO]");
    refused(log(&["0 :invoke :read nil 5"]).as_bytes(), CAS, Some(1), "found 5");
    refused("[".repeat(100_000).as_bytes(), CAS, Some(1), "at most 64");
    refused("#_".repeat(100_000).as_bytes(), CAS, Some(1), "at most 64");
    refused("#a ".repeat(100_000).as_bytes(), CAS, Some(1), "at most 64");
}

#[test]
fn a_history_of_another_model_is_refused() {
    let cas = log(&["0 :invoke :cas [1 2]"]);
    let expected = "found :cas, expected :read or :write, which model register knows";
    refused(cas.as_bytes(), ModelName::Register, Some(1), expected);
    refused(cas.as_bytes(), ModelName::Kv, Some(1), "expected :get, :put or :append");
    refused(cas.as_bytes(), ModelName::Mutex, Some(1), "expected :acquire or :release");
    let kv = "{:process 7 :type :invoke :f :get :key \"a\"}\n{:process 7 :type :ok :f :get :key \"a\" :value \"\"}";
    refused(kv.as_bytes(), CAS, Some(1), "found :get, expected :read, :write or :cas");
    let without_key = "[{:process 7 :type :invoke :f :get}]";
    refused(without_key.as_bytes(), ModelName::Kv, Some(1), "found no :key, expected a string");
}

/// Pieces of all formats, so that nonsense gets past the first check.
fn nonsense() -> impl Strategy<Value = String> {
    let piece = prop::sample::select(vec![
        "[",
        "]",
        "(",
        ")",
        "{",
        "}",
        "\"",
        "\\",
        "\\u12",
        ";",
        "#",
        "#_",
        "#{",
        "\n",
        " ",
        "\t",
        ",",
        ":process",
        ":type",
        ":f",
        ":value",
        ":key",
        ":invoke",
        ":ok",
        ":fail",
        ":info",
        ":nemesis",
        ":read",
        ":write",
        ":cas",
        ":get",
        ":put",
        ":append",
        ":acquire",
        ":release",
        ":",
        "nil",
        "0",
        "1",
        "-7",
        "1N",
        "N",
        "+",
        "99999999999999999999",
        "\"a\"",
        "[1 2]",
        "é",
        "INFO jepsen.util - ",
        "INFO",
        "{\"process\": 0, \"type\": \"invoke\", \"f\": \"read\"}",
        "0 :invoke :read nil\n",
        "{:process 0 :type :invoke :f :write :value 1}",
        "{:process 0 :type :ok :f :write :value 1}",
        "\u{feff}",
    ]);
    prop::collection::vec(piece, 0..40).prop_map(|pieces| pieces.concat())
}

fn judge_in_every_way(bytes: &[u8]) {
    let limits = Limits { steps: 10_000, ..Limits::default() };
    for model in ModelName::ALL {
        for format in [None, Some(Format::JepsenLog), Some(Format::KvMap), Some(Format::Edn)] {
            match judge(bytes, format, model, limits) {
                Ok(judgement) => assert!(!judgement.to_string().is_empty()),
                Err(error) => assert!(!error.to_string().is_empty()),
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn no_bytes_make_a_reader_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        judge_in_every_way(&bytes);
    }

    #[test]
    fn no_nonsense_makes_a_reader_panic(text in nonsense()) {
        judge_in_every_way(text.as_bytes());
    }
}
