//! Renders types, bounds and signatures from rustdoc's JSON in Rust syntax.

use serde_json::Value;

use super::names::{Names, tagged};
use crate::metadata::{list, text};

/// A renderer for the types in a single crate's JSON.
#[derive(Clone, Copy)]
pub(super) struct Renderer<'a> {
    pub(super) names: &'a Names<'a>,
    pub(super) document: &'a Value,
}

impl Renderer<'_> {
    pub(super) fn type_(self, value: &Value) -> String {
        let (kind, inner) = tagged(value);
        let pointee = || self.type_(&inner["type"]);
        let is_mutable = inner["is_mutable"] == true;
        match kind {
            "resolved_path" => self.path(inner),
            "generic" | "primitive" => text(inner).to_owned(),
            "tuple" => format!("({})", self.types(inner)),
            "slice" => format!("[{}]", self.type_(inner)),
            "array" => format!("[{}; {}]", pointee(), text(&inner["len"])),
            "impl_trait" => format!("impl {}", self.bounds(inner)),
            "borrowed_ref" => {
                let lifetime = around("", text(&inner["lifetime"]), " ");
                format!("&{lifetime}{}{}", if is_mutable { "mut " } else { "" }, pointee())
            }
            "raw_pointer" => format!("*{} {}", if is_mutable { "mut" } else { "const" }, pointee()),
            "function_pointer" => format!("fn{}", self.signature(&inner["sig"])),
            "dyn_trait" => {
                let traits = list(&inner["traits"]).map(|it| self.path(&it["trait"]));
                let lifetime = inner["lifetime"].as_str().map(str::to_owned);
                format!("dyn {}", sorted(traits.chain(lifetime), " + "))
            }
            "qualified_path" => {
                let (of, name) = (self.type_(&inner["self_type"]), text(&inner["name"]));
                format!("{of}::{name}{}", self.arguments(&inner["args"]))
            }
            // An unknown kind of type is still compared, as raw JSON.
            _ => value.to_string(),
        }
    }

    fn types(self, types: &Value) -> String {
        joined(list(types).map(|it| self.type_(it)))
    }

    pub(super) fn path(self, path: &Value) -> String {
        self.names.of(self.document, &path["id"]) + &self.arguments(&path["args"])
    }

    fn arguments(self, arguments: &Value) -> String {
        let (kind, inner) = tagged(arguments);
        if kind == "parenthesized" {
            return format!("({}){}", self.types(&inner["inputs"]), self.output(&inner["output"]));
        }
        let constraints = list(&inner["constraints"]).map(|it| match tagged(&it["binding"]) {
            ("equality", term) => format!("{} = {}", text(&it["name"]), self.term(term)),
            (_, bounds) => format!("{}: {}", text(&it["name"]), self.bounds(bounds)),
        });
        let arguments = list(&inner["args"]).map(|it| self.term(it));
        around("<", &joined(arguments.chain(constraints)), ">")
    }

    /// Renders a type, a lifetime or a constant.
    fn term(self, term: &Value) -> String {
        match tagged(term) {
            ("type", inner) => self.type_(inner),
            ("lifetime", inner) => text(inner).to_owned(),
            (_, constant) => text(&constant["expr"]).to_owned(),
        }
    }

    pub(super) fn bounds(self, bounds: &Value) -> String {
        sorted(self.each_bound(bounds), " + ")
    }

    fn each_bound(self, bounds: &Value) -> impl Iterator<Item = String> {
        list(bounds).map(move |bound| match tagged(bound) {
            ("trait_bound", it) if it["modifier"] == "maybe" => {
                format!("?{}", self.path(&it["trait"]))
            }
            ("trait_bound", it) => self.path(&it["trait"]),
            ("outlives", lifetime) => text(lifetime).to_owned(),
            (_, captured) => {
                format!("use<{}>", joined(list(captured).map(|it| text(tagged(it).1).into())))
            }
        })
    }

    /// Renders generic parameters without their bounds, such as `<'a, T = ()>`.
    pub(super) fn parameters(self, generics: &Value) -> String {
        let parameters =
            declared(generics).map(|it| match (text(&it["name"]), tagged(&it["kind"])) {
                (name, ("const", kind)) => format!("const {name}: {}", self.type_(&kind["type"])),
                (name, (_, kind)) if kind["default"].is_null() => name.to_owned(),
                (name, (_, kind)) => format!("{name} = {}", self.type_(&kind["default"])),
            });
        around("<", &joined(parameters), ">")
    }

    /// Renders all bounds as one `where` clause, whether they were written there or beside the parameters.
    pub(super) fn clauses(self, generics: &Value) -> String {
        let inline =
            declared(generics).map(|it| (text(&it["name"]).to_owned(), tagged(&it["kind"]).1));
        let predicates = list(&generics["where_predicates"]).map(|it| match tagged(it) {
            ("bound_predicate", it) => (self.type_(&it["type"]), it),
            (_, it) => (text(&it["lifetime"]).to_owned(), it),
        });
        let clauses = inline.chain(predicates).flat_map(|(subject, it)| {
            let outlives = list(&it["outlives"]).map(|lifetime| text(lifetime).to_owned());
            let bounds = self.each_bound(&it["bounds"]).chain(outlives);
            bounds.map(move |bound| format!("{subject}: {bound}"))
        });
        around(" where ", &sorted(clauses, ", "), "")
    }

    /// Renders a function. The names of its parameters are left out, and so is `const`.
    pub(super) fn function(self, function: &Value) -> String {
        let has = |flag: &str, word| if function["header"][flag] == true { word } else { "" };
        let generics = &function["generics"];
        format!(
            "{}{}fn{}{}{}",
            has("is_async", "async "),
            has("is_unsafe", "unsafe "),
            self.parameters(generics),
            self.signature(&function["sig"]),
            self.clauses(generics)
        )
    }

    fn signature(self, signature: &Value) -> String {
        let inputs = list(&signature["inputs"]).map(|input| {
            let receiver = if input[0] == "self" { "self: " } else { "" };
            format!("{receiver}{}", self.type_(&input[1]))
        });
        format!("({}){}", joined(inputs), self.output(&signature["output"]))
    }

    fn output(self, output: &Value) -> String {
        if output.is_null() { String::new() } else { format!(" -> {}", self.type_(output)) }
    }
}

/// Returns the generic parameters, without those that stand for `impl Trait` arguments.
fn declared(generics: &Value) -> impl Iterator<Item = &Value> {
    list(&generics["params"]).filter(|it| it["kind"]["type"]["is_synthetic"] != true)
}

/// Returns `middle` between `before` and `after`, or an empty string if `middle` is empty.
pub(super) fn around(before: &str, middle: &str, after: &str) -> String {
    if middle.is_empty() { String::new() } else { format!("{before}{middle}{after}") }
}

pub(super) fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(", ")
}

pub(super) fn sorted(parts: impl Iterator<Item = String>, separator: &str) -> String {
    let mut parts: Vec<_> = parts.collect();
    parts.sort();
    parts.dedup();
    parts.join(separator)
}
