//! Pipelined commands on one connection.

use std::collections::BTreeMap;

use crate::{answers, front, said, start};

/// Each command sees the earlier commands on its key, although commands on other keys execute concurrently.
#[test]
fn pipeline_preserves_per_key_order_and_reply_order() {
    let dev = start(&[]);
    answers(&dev, 0, "SET sky blue", "+OK");
    let (mut asked, mut expected, mut held) = (Vec::new(), Vec::new(), BTreeMap::new());
    for number in 0..1500 {
        // Use a skewed key distribution.
        let key = format!("key-{}", number * number % 97);
        let (line, answer) = match number % 3 {
            0 => {
                held.insert(key.clone(), number.to_string());
                (format!("SET {key} {number}"), "+OK".to_owned())
            }
            1 => {
                let value = held.get(&key).cloned();
                (format!("GET {key}"), value.unwrap_or_else(|| "$-1".to_owned()))
            }
            _ => {
                let other = format!("key-{}", number % 97);
                let keys = [&key, &other];
                let count = keys.iter().filter(|key| held.contains_key(**key)).count();
                (format!("EXISTS {key} {other}"), format!(":{count}"))
            }
        };
        asked.push(line);
        expected.push(answer);
    }
    let lines: Vec<&str> = asked.iter().map(|line| &**line).collect();
    let told = said(front(&dev, 0), &lines).expect("all are answered");
    for ((line, expected), told) in lines.iter().zip(&expected).zip(&told) {
        assert_eq!(told, expected, "{line}");
    }
}

#[test]
fn expiry_and_count_commands_see_exactly_the_preceding_writes() {
    let dev = start(&["--redis-keyspace", "cell"]);
    answers(&dev, 0, "SET sky blue", "+OK");
    let (asked, expected): (Vec<_>, Vec<_>) = [
        ("SET sea green", "+OK"),
        ("TTL sea", ":-1"),
        ("EXPIRE sea 1000", ":1"),
        ("PERSIST sea", ":1"),
        ("SETNX sea grey", ":0"),
        ("DBSIZE", ":2"),
        ("GETDEL sea", "green"),
        ("EXISTS sea", ":0"),
        ("DBSIZE", ":1"),
    ]
    .into_iter()
    .unzip();
    let told = said(front(&dev, 0), &asked).expect("all are answered");
    assert_eq!(told, expected);
}
