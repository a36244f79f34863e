//! Implements the protocol of the checker, so that an exercise only needs handlers. You do not need to edit this file.

#![allow(dead_code)]

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead, Write};

/// A map from names to values, used for message fields and for the disk's contents.
pub type Fields = BTreeMap<String, Json>;

/// The event handlers that a pattern implements.
pub trait Handlers {
    /// Called when the node starts, for the first time or after a crash.
    fn start(&mut self, node: &mut Node);

    /// Called when time has advanced, by at most ten milliseconds. See [`Node::now`].
    fn tick(&mut self, node: &mut Node);

    /// Called for each message from a client or a node.
    fn handle(&mut self, node: &mut Node, message: Message);
}

/// A received message.
#[derive(Clone, Debug, Default)]
pub struct Message {
    pub src: String,
    pub kind: String,
    pub fields: Fields,
}

impl Message {
    /// Returns the value of `field`, or null if the message has no such field.
    pub fn get(&self, field: &str) -> Json {
        self.fields.get(field).cloned().unwrap_or_default()
    }
}

/// The local node: its identity, its clock, and its access to the network and the disk.
#[derive(Default)]
pub struct Node {
    /// The node's name, such as "n2".
    pub id: String,
    /// All nodes, including this node, from lowest to highest.
    pub ids: Vec<String>,
    /// All nodes except this node.
    pub others: Vec<String>,
    /// The nodes that rank higher than this node.
    pub higher: Vec<String>,
    /// The number of nodes in a majority.
    pub majority: usize,
    /// The time in milliseconds. It starts at an arbitrary value and does not advance while a handler runs.
    pub now: i64,
    /// The values saved before the last crash, by key.
    pub disk: Fields,
    /// The leader, as far as this node knows. The checker reads this field.
    pub leader: Option<String>,
    /// The node's current term, if the pattern has terms. The checker reads this field.
    pub epoch: i64,
    random: u64,
    out: Vec<u8>,
}

/// Error code: this node cannot serve the request at the moment. The request had no effect.
pub const UNAVAILABLE: i64 = 11;
/// Error code: another client holds the lock, or the requesting client does not hold it.
pub const HELD: i64 = 22;

impl Node {
    /// Sends a message to the node `dest`, which may be this node. The message may be lost, delayed or duplicated.
    pub fn send(&mut self, dest: &str, kind: &str, fields: &[(&str, Json)]) {
        self.write(dest, Some(kind), fields);
    }

    /// Sends a success reply to a client's request.
    pub fn reply(&mut self, request: &Message, fields: &[(&str, Json)]) {
        let fields = [&[("in_reply_to", request.get("msg_id"))], fields].concat();
        self.write(&request.src, Some(&format!("{}_ok", request.kind)), &fields);
    }

    /// Rejects a client's request with the error `code`, and names the leader if it is known.
    pub fn refuse(&mut self, request: &Message, code: i64) {
        let leader = self.leader.clone().filter(|leader| *leader != self.id);
        let id = request.get("msg_id");
        let fields = [("in_reply_to", id), ("code", code.into()), ("leader", leader.into())];
        self.write(&request.src, Some("error"), &fields);
    }

    /// Writes a value to the disk, or removes the key if `value` is null. Later messages are held back until the write
    /// is durable.
    pub fn save(&mut self, key: &str, value: Json) {
        self.write("disk", None, &[("key", key.into()), ("value", value)]);
    }

    /// Returns a pseudo-random number in `0..bound`. The generator is splitmix64, seeded by the checker.
    pub fn random(&mut self, bound: i64) -> i64 {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random ^ self.random >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ mixed >> 31) % bound as u64) as i64
    }

    fn write(&mut self, dest: &str, kind: Option<&str>, fields: &[(&str, Json)]) {
        let mut body: Fields =
            fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        body.extend(kind.map(|kind| ("type".to_owned(), kind.into())));
        let line =
            [("src", self.id.as_str().into()), ("dest", dest.into()), ("body", Json::Map(body))];
        let line = Json::Map(line.map(|(name, value)| (name.to_owned(), value)).into());
        self.out.extend(format!("{line}\n").into_bytes());
    }

    fn init(&mut self, message: &Message) {
        self.id = message.get("node_id").text();
        self.ids = message.get("node_ids").list().iter().map(Json::text).collect();
        self.others = self.ids.iter().filter(|id| **id != self.id).cloned().collect();
        self.higher = self.ids.iter().skip_while(|id| **id != self.id).skip(1).cloned().collect();
        self.majority = self.ids.len() / 2 + 1;
        self.now = message.get("now").number();
        self.disk = message.get("disk").map();
        self.random = message.get("seed").number() as u64;
    }
}

/// Reads messages from standard input and calls the handlers, until the input ends.
pub fn run(mut handlers: impl Handlers) {
    let mut node = Node::default();
    for line in io::stdin().lock().lines() {
        let line = Json::parse(&line.expect("the input is text")).map();
        let fields = line["body"].map();
        let message = Message { src: line["src"].text(), kind: fields["type"].text(), fields };
        match message.kind.as_str() {
            "init" => {
                node.init(&message);
                handlers.start(&mut node);
                node.reply(&message, &[]);
            }
            "tick" => {
                node.now = message.get("now").number();
                handlers.tick(&mut node);
                let (leader, epoch) = (node.leader.clone().into(), node.epoch.into());
                node.reply(&message, &[("leader", leader), ("epoch", epoch)]);
                io::stdout().write_all(&node.out).expect("stdout is open");
                io::stdout().flush().expect("stdout is open");
                node.out.clear();
            }
            _ => handlers.handle(&mut node, message),
        }
    }
}

/// A JSON value, restricted to integer numbers. Numbers, strings and lists compare in their natural order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Json {
    #[default]
    Null,
    Bool(bool),
    Number(i64),
    Text(String),
    List(Vec<Json>),
    Map(Fields),
}

// Accessors. `number`, `text`, `list` and `map` panic if the value has another type.
impl Json {
    pub fn is_true(&self) -> bool {
        *self == Self::Bool(true)
    }

    pub fn number(&self) -> i64 {
        let Self::Number(number) = self else { panic!("expected a number, found {self}") };
        *number
    }

    pub fn text(&self) -> String {
        let Self::Text(text) = self else { panic!("expected a text, found {self}") };
        text.clone()
    }

    pub fn list(&self) -> Vec<Json> {
        let Self::List(list) = self else { panic!("expected a list, found {self}") };
        list.clone()
    }

    pub fn map(&self) -> Fields {
        let Self::Map(map) = self else { panic!("expected an object, found {self}") };
        map.clone()
    }

    /// Parses `text` as JSON.
    pub fn parse(text: &str) -> Self {
        let mut parser = Parser { text: text.as_bytes(), at: 0 };
        parser.value()
    }
}

impl From<i64> for Json {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

impl From<usize> for Json {
    fn from(number: usize) -> Self {
        Self::Number(number as i64)
    }
}

impl From<bool> for Json {
    fn from(is_true: bool) -> Self {
        Self::Bool(is_true)
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<Option<String>> for Json {
    fn from(text: Option<String>) -> Self {
        text.map_or(Self::Null, Self::Text)
    }
}

impl From<Vec<Json>> for Json {
    fn from(list: Vec<Json>) -> Self {
        Self::List(list)
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(is_true) => write!(f, "{is_true}"),
            Self::Number(number) => write!(f, "{number}"),
            Self::Text(text) => {
                write!(f, "\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
            }
            Self::List(list) => {
                let list: Vec<String> = list.iter().map(Json::to_string).collect();
                write!(f, "[{}]", list.join(","))
            }
            Self::Map(map) => {
                let field = |(name, value): (&String, &Json)| {
                    format!("{}:{value}", Self::from(name.as_str()))
                };
                write!(f, "{{{}}}", map.iter().map(field).collect::<Vec<_>>().join(","))
            }
        }
    }
}

/// A minimal JSON parser for the checker's output, which is always valid.
struct Parser<'a> {
    text: &'a [u8],
    at: usize,
}

impl Parser<'_> {
    /// Skips spaces and separators, and returns the next byte without consuming it.
    fn peek(&mut self) -> u8 {
        while matches!(self.text[self.at], b' ' | b',' | b':') {
            self.at += 1;
        }
        self.text[self.at]
    }

    fn value(&mut self) -> Json {
        match self.peek() {
            b'"' => Json::Text(self.string()),
            b'[' => {
                self.at += 1;
                let mut list = Vec::new();
                while self.peek() != b']' {
                    list.push(self.value());
                }
                self.at += 1;
                Json::List(list)
            }
            b'{' => {
                self.at += 1;
                let mut map = Fields::new();
                while self.peek() != b'}' {
                    let name = self.string();
                    map.insert(name, self.value());
                }
                self.at += 1;
                Json::Map(map)
            }
            _ => {
                let rest = &self.text[self.at..];
                let len = rest.iter().position(|byte| b",]}".contains(byte)).unwrap_or(rest.len());
                self.at += len;
                match std::str::from_utf8(&rest[..len]).expect("it was text") {
                    "null" => Json::Null,
                    "true" => Json::Bool(true),
                    "false" => Json::Bool(false),
                    number => Json::Number(number.parse().expect("numbers are integers")),
                }
            }
        }
    }

    fn string(&mut self) -> String {
        self.peek();
        let mut bytes = Vec::new();
        self.at += 1;
        while self.text[self.at] != b'"' {
            // The checker only ever escapes quotes and backslashes.
            self.at += usize::from(self.text[self.at] == b'\\');
            bytes.push(self.text[self.at]);
            self.at += 1;
        }
        self.at += 1;
        String::from_utf8(bytes).expect("it was text")
    }
}
