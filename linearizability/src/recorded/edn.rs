//! A parser for the subset of EDN that histories use: <https://github.com/edn-format/edn>.

use std::borrow::Cow;
use std::fmt;

use super::RecordedError;

/// A value and the 1-based line on which it starts.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Item<'a> {
    pub(super) line: usize,
    pub(super) form: Form<'a>,
}

/// An EDN value.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Form<'a> {
    Nil,
    Int(i64),
    Text(Cow<'a, str>),
    /// A keyword, without its colon.
    Keyword(&'a str),
    /// A symbol, boolean, character or other number, as written.
    Other(Cow<'a, str>),
    /// A list, vector or set.
    Sequence(Vec<Item<'a>>),
    Map(Vec<(Item<'a>, Item<'a>)>),
}

impl<'a> Form<'a> {
    /// Converts the value to a key name. A string yields its contents, and any other value its EDN notation.
    pub(super) fn into_name(self) -> Cow<'a, str> {
        match self {
            Self::Text(text) | Self::Other(text) => text,
            Self::Nil => Cow::Borrowed("nil"),
            Self::Int(number) => Cow::Owned(number.to_string()),
            Self::Keyword(name) => Cow::Owned(format!(":{name}")),
            Self::Sequence(items) => {
                let names: Vec<_> = items.into_iter().map(|item| item.form.into_name()).collect();
                Cow::Owned(format!("[{}]", names.join(" ")))
            }
            Self::Map(entries) => {
                let name = |(key, value): (Item<'a>, Item<'a>)| {
                    format!("{} {}", key.form.into_name(), value.form.into_name())
                };
                let names: Vec<_> = entries.into_iter().map(name).collect();
                Cow::Owned(format!("{{{}}}", names.join(", ")))
            }
        }
    }
}

impl fmt::Display for Form<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Text(text) => write!(f, "{:?}", start_of(text)),
            Self::Keyword(name) => write!(f, ":{}", start_of(name)),
            Self::Other(text) => write!(f, "`{}`", start_of(text)),
            Self::Sequence(items) => match items.as_slice() {
                [from, to] => write!(f, "[{} {}]", from.form, to.form),
                items => write!(f, "a sequence of {}", items.len()),
            },
            Self::Map(_) => f.write_str("a map"),
        }
    }
}

/// Returns `text`, truncated to 40 characters.
pub(super) fn start_of(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(40) {
        None => Cow::Borrowed(text),
        Some((end, _)) => Cow::Owned(format!("{}…", &text[..end])),
    }
}

/// The maximum nesting depth. It is enough for any history, and too small to overflow the stack.
const DEPTH_MAX: usize = 64;

const ESCAPES: &str = r#"`\n`, `\t`, `\r`, `\b`, `\f`, `\\`, `\"` or `\uXXXX`"#;

/// Parses a sequence of EDN values.
pub(super) struct Reader<'a> {
    text: &'a str,
    at: usize,
    line: usize,
    depth: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader for `text`, which starts at line `line` of the file.
    pub(super) fn new(text: &'a str, line: usize) -> Self {
        Self { text, at: 0, line, depth: 0 }
    }

    /// Returns the next value. Returns `None` after consuming the closing bracket `close`, or at the end of the input
    /// if `close` is `None`.
    pub(super) fn next(&mut self, close: Option<char>) -> Result<Option<Item<'a>>, RecordedError> {
        self.skip_blank()?;
        match (self.peek(), close) {
            (None, None) => Ok(None),
            (None, Some(close)) => Err(self.malformed("the end", &format!("`{close}`"))),
            (Some(next), Some(close)) if next == close => {
                self.bump();
                Ok(None)
            }
            (Some(_), _) => self.item().map(Some),
        }
    }

    /// Returns `true` if only whitespace remains.
    pub(super) fn is_at_end(&self) -> bool {
        self.text[self.at..].chars().all(is_blank)
    }

    fn item(&mut self) -> Result<Item<'a>, RecordedError> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            let expected = format!("at most {DEPTH_MAX} levels of nesting");
            return Err(self.malformed("more", &expected));
        }
        self.skip_blank()?;
        let line = self.line;
        let form = self.form()?;
        self.depth -= 1;
        Ok(Item { line, form })
    }

    fn form(&mut self) -> Result<Form<'a>, RecordedError> {
        match self.peek() {
            None => Err(self.malformed("the end", "a value")),
            Some('[') => self.sequence(']'),
            Some('(') => self.sequence(')'),
            Some('{') => self.map(),
            Some('"') => self.string(),
            Some('#') => {
                self.bump();
                if self.peek() == Some('{') {
                    return self.sequence('}');
                }
                // Ignore the tag, which does not matter in a history.
                self.token();
                self.item().map(|item| item.form)
            }
            Some(close @ (']' | ')' | '}')) => {
                Err(self.malformed(&format!("`{close}`"), "a value"))
            }
            Some(_) => self.atom(),
        }
    }

    fn sequence(&mut self, close: char) -> Result<Form<'a>, RecordedError> {
        self.bump();
        let mut items = Vec::new();
        while let Some(item) = self.next(Some(close))? {
            items.push(item);
        }
        Ok(Form::Sequence(items))
    }

    fn map(&mut self) -> Result<Form<'a>, RecordedError> {
        self.bump();
        let mut entries = Vec::new();
        while let Some(key) = self.next(Some('}'))? {
            let Some(value) = self.next(Some('}'))? else {
                return Err(self.malformed("`}`", &format!("the value of {}", key.form)));
            };
            entries.push((key, value));
        }
        Ok(Form::Map(entries))
    }

    fn string(&mut self) -> Result<Form<'a>, RecordedError> {
        self.bump();
        let start = self.at;
        let mut unescaped: Option<String> = None;
        loop {
            let from = self.at;
            match self.bump() {
                None => return Err(self.malformed("the end", "`\"`")),
                Some('"') => {
                    let raw = &self.text[start..from];
                    return Ok(Form::Text(unescaped.map_or(Cow::Borrowed(raw), Cow::Owned)));
                }
                Some('\\') => {
                    let known = unescaped.get_or_insert_with(|| self.text[start..from].to_owned());
                    let escaped = self.escaped();
                    known.push(escaped.ok_or_else(|| self.malformed("another escape", ESCAPES))?);
                }
                Some(other) => {
                    if let Some(text) = &mut unescaped {
                        text.push(other);
                    }
                }
            }
        }
    }

    /// Consumes the rest of an escape sequence, after the backslash.
    fn escaped(&mut self) -> Option<char> {
        let escape = self.peek()?;
        self.at += escape.len_utf8();
        match escape {
            'n' => Some('\n'),
            't' => Some('\t'),
            'r' => Some('\r'),
            'b' => Some('\u{8}'),
            'f' => Some('\u{c}'),
            '\\' | '"' => Some(escape),
            'u' => {
                let digits = self.text.get(self.at..self.at + 4)?;
                let code = digits.bytes().all(|it| it.is_ascii_hexdigit()).then_some(digits)?;
                self.at += 4;
                char::from_u32(u32::from_str_radix(code, 16).ok()?)
            }
            _ => None,
        }
    }

    fn atom(&mut self) -> Result<Form<'a>, RecordedError> {
        let token = if self.peek() == Some('\\') {
            // A character literal may contain a delimiter.
            let start = self.at;
            self.bump();
            self.bump();
            self.token();
            &self.text[start..self.at]
        } else {
            self.token()
        };
        if token == "nil" {
            return Ok(Form::Nil);
        }
        if let Some(name) = token.strip_prefix(':') {
            return Ok(Form::Keyword(name));
        }
        let digits = token.trim_prefix(['+', '-']);
        let whole = token.trim_suffix('N');
        let is_whole = whole.trim_prefix(['+', '-']);
        if !is_whole.is_empty() && is_whole.bytes().all(|byte| byte.is_ascii_digit()) {
            return whole.parse().map(Form::Int).map_err(|_| {
                let found = format!("`{}`", start_of(token));
                self.malformed(&found, "an integer of at most 64 bits")
            });
        }
        if digits.starts_with(|first: char| first.is_ascii_digit())
            && !digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./+-".contains(&byte))
        {
            let found = format!("`{}`", start_of(token));
            return Err(self.malformed(&found, "a number"));
        }
        Ok(Form::Other(Cow::Borrowed(token)))
    }

    /// Consumes and returns the text up to the next whitespace or delimiter.
    fn token(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let end = rest.find(|char| is_blank(char) || "()[]{}\";".contains(char));
        let token = &rest[..end.unwrap_or(rest.len())];
        self.at += token.len();
        token
    }

    /// Skips whitespace, comments and values discarded by `#_`.
    fn skip_blank(&mut self) -> Result<(), RecordedError> {
        loop {
            match self.peek() {
                Some(';') => {
                    let rest = &self.text[self.at..];
                    self.at += rest.find('\n').unwrap_or(rest.len());
                }
                Some(blank) if is_blank(blank) => {
                    self.bump();
                }
                Some('#') if self.text[self.at..].starts_with("#_") => {
                    self.at += 2;
                    self.item()?;
                }
                Some(_) | None => return Ok(()),
            }
        }
    }

    fn peek(&self) -> Option<char> {
        self.text[self.at..].chars().next()
    }

    fn bump(&mut self) -> Option<char> {
        let next = self.peek()?;
        self.at += next.len_utf8();
        self.line += usize::from(next == '\n');
        Some(next)
    }

    fn malformed(&self, found: &str, expected: &str) -> RecordedError {
        let (found, expected) = (found.to_owned(), expected.to_owned());
        RecordedError::Malformed { line: self.line, found, expected }
    }
}

/// EDN treats commas as whitespace.
fn is_blank(char: char) -> bool {
    char.is_whitespace() || char == ','
}
