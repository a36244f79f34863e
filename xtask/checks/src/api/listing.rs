//! The public API as a set of facts, each of the form `subject kind details`.
//!
//! ```text
//! raft::Kind enum
//! raft::Kind has-only {Full, Witness}
//! raft::StateMachine::apply required
//! raft::hand_over fn(…) [needs raft/net]
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use anyhow::{bail, ensure};
use serde_json::Value;

use super::names::{Export, Features, Item, Names, shorten, tagged};
use super::render::{Renderer, around, joined, sorted};
use crate::metadata::{list, text};

/// The oldest rustdoc JSON format that is known to produce the same listing. Rust 1.95 writes this version.
const FORMAT_MIN: u64 = 57;
/// Traits that `derive` implements and that no program on stable Rust can name.
const UNSTABLE_TRAITS: [&str; 2] = ["marker::StructuralPartialEq", "clone::TrivialClone"];
/// Separates a fact from the features that it needs.
const NEEDS: &str = " [needs ";

/// A set of API facts, each with the features that it requires.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) facts: BTreeMap<String, Features>,
}

impl Listing {
    pub(super) fn parse(lines: &str) -> Self {
        let fact = |line: &str| {
            let (fact, features) = line.split_once(NEEDS).unwrap_or((line, ""));
            let features = features.trim_end_matches(']').split_whitespace().map(str::to_owned);
            (fact.to_owned(), features.collect())
        };
        Self { facts: lines.lines().filter(|line| !line.is_empty()).map(fact).collect() }
    }

    /// Removes the facts on lines that begin with `- `, and adds those on lines that begin with `+ `.
    pub(super) fn amend(&mut self, amendments: &str) -> anyhow::Result<()> {
        for line in amendments.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.split_once(' ') {
                Some(("+", added)) => self.facts.extend(Self::parse(added).facts),
                Some(("-", removed)) => {
                    for fact in Self::parse(removed).facts.keys() {
                        ensure!(self.facts.remove(fact).is_some(), "no such fact: {fact}");
                    }
                }
                _ => bail!("expected a line that begins with +, - or #, found: {line}"),
            }
        }
        Ok(())
    }

    /// Returns the lines whose subject belongs to the library `name`.
    pub(super) fn lines_of(&self, name: &str) -> String {
        let mut lines = String::new();
        for (fact, features) in &self.facts {
            // Features belong to the package, and items to its crate.
            if fact
                .split([':', '/', ' '])
                .next()
                .is_some_and(|it| it == name || it == name.replace('-', "_"))
            {
                let features = around(NEEDS, &sorted(features.iter().cloned(), " "), "]");
                let _ = writeln!(lines, "{fact}{features}");
            }
        }
        lines
    }

    /// Returns the remainder of each fact that begins with `prefix`.
    pub(super) fn after<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let from = self.facts.range(prefix.to_owned()..);
        from.map_while(move |(fact, _)| fact.strip_prefix(prefix))
    }

    /// Adds the features of `packages` (from `cargo metadata`) and the features that each of them enables.
    pub(super) fn add_features(&mut self, packages: &[&Value]) {
        let mut direct: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for package in packages {
            let name = text(&package["name"]);
            for (feature, enabled) in package["features"].as_object().into_iter().flatten() {
                let enabled = list(enabled).map(text).map(|it| match it.contains('/') {
                    true => it.replace('?', ""),
                    false => format!("{name}/{it}"),
                });
                direct.insert(format!("{name}/{feature}"), enabled.collect());
            }
        }
        for (feature, enabled) in &direct {
            self.add(format!("{feature} feature"), &Features::new());
            let (mut left, mut seen): (Vec<_>, _) = (enabled.iter().collect(), BTreeSet::new());
            while let Some(next) = left.pop() {
                // Optional dependencies and the features of other projects are not API.
                if let Some(further) = direct.get(next).filter(|_| seen.insert(next)) {
                    self.add(format!("{feature} enables {next}"), &Features::new());
                    left.extend(further);
                }
            }
        }
    }

    /// Removes from the facts of each package the features that the package always enables in its dependencies.
    pub(super) fn remove_implied_features(&mut self, packages: &[&Value]) {
        for package in packages {
            let is_required = |it: &&Value| it["kind"].is_null() && it["optional"] != true;
            let implied: Features = list(&package["dependencies"])
                .filter(is_required)
                .flat_map(|it| {
                    list(&it["features"])
                        .map(|feature| format!("{}/{}", text(&it["name"]), text(feature)))
                })
                .collect();
            let prefix = format!("{}::", text(&package["name"]));
            for (_, features) in self.facts.iter_mut().filter(|(fact, _)| fact.starts_with(&prefix))
            {
                features.retain(|feature| !implied.contains(feature));
            }
        }
    }

    fn add(&mut self, fact: String, features: &Features) {
        self.facts.insert(fact, features.clone());
    }
}

/// Lists the API of the public crates in `documents`. Items keep the names that they have in `released`.
pub(super) fn of(
    documents: &[Value],
    is_public: impl Fn(&str) -> bool,
    released: &Listing,
) -> anyhow::Result<Listing> {
    for format in documents.iter().map(|document| &document["format_version"]) {
        let is_known = format.as_u64() >= Some(FORMAT_MIN);
        ensure!(is_known, "rustdoc writes JSON of version {format}; use Rust 1.100 or later");
    }
    let is_name = |rest: &str| !rest.starts_with("is ") && rest != "re-exported";
    let names =
        Names::new(documents, is_public, |path| released.after(&format!("{path} ")).any(is_name));
    let mut lister = Lister { names: &names, listing: Listing::default() };
    for (definition, export) in names.exports() {
        lister.export(definition, export);
    }
    for document in documents {
        let modules: Vec<_> = modules(document);
        for item in Item::all(document).filter(|item| item.inner().0 == "impl") {
            let around = modules.iter().filter(|(module, _)| contains(*module, item));
            lister.implementation(item, around.flat_map(|(_, it)| it.iter().cloned()).collect());
        }
    }
    Ok(lister.listing)
}

/// Returns every module of a crate, public or not, and the features that it needs.
fn modules(document: &Value) -> Vec<(Item<'_>, Features)> {
    let root = Item::find(document, &document["root"]);
    let mut modules: Vec<_> = root.map(|root| (root, Features::new())).into_iter().collect();
    let mut visited = 0;
    while let Some((module, features)) = modules.get(visited).cloned() {
        let inner =
            module.members(&module.inner().1["items"]).filter(|it| it.inner().0 == "module");
        modules.extend(inner.map(|it| (it, it.features(&features))));
        visited += 1;
    }
    modules
}

/// Returns whether `item` is written inside `module`. rustdoc does not list `impl` blocks under their module.
fn contains(module: Item<'_>, item: Item<'_>) -> bool {
    let (outer, inner) = (&module.json["span"], &item.json["span"]);
    let line = inner["begin"][0].as_u64();
    outer["filename"] == inner["filename"]
        && (outer["begin"][0].as_u64()..=outer["end"][0].as_u64()).contains(&line)
}

struct Lister<'a> {
    names: &'a Names<'a>,
    listing: Listing,
}

impl<'a> Lister<'a> {
    fn renderer(&self, item: Item<'a>) -> Renderer<'a> {
        Renderer { names: self.names, document: item.document }
    }

    fn export(&mut self, definition: &str, Export { item, paths }: &Export<'a>) {
        let name =
            item.and(paths.first()).map_or_else(|| shorten(definition), |it| it.path.clone());
        let needs_reexport = item.is_some_and(|item| match item.inner() {
            ("enum", _) => true,
            ("struct", inner) => match tagged(&inner["kind"]) {
                ("tuple", ids) => item.members(ids).all(Item::is_public),
                (kind, _) => kind == "unit",
            },
            _ => false,
        });
        for public in paths {
            if public.path != name {
                self.listing.add(format!("{} is {name}", public.path), &public.features);
            } else if let Some(item) = item {
                self.item(*item, &name, &public.features);
            }
            if needs_reexport && !public.is_alias {
                self.listing.add(format!("{} re-exported", public.path), &public.features);
            }
        }
    }

    /// Lists an item, or a member of an item, under the name `path`.
    fn item(&mut self, item: Item<'a>, path: &str, features: &Features) {
        let (render, (kind, inner)) = (self.renderer(item), item.inner());
        let generics = &inner["generics"];
        let (parameters, clauses) = (render.parameters(generics), render.clauses(generics));
        let bounds = around(": ", &render.bounds(&inner["bounds"]), "");
        let description = match kind {
            "function" => render.function(inner),
            "constant" | "assoc_const" => format!("const {}", render.type_(&inner["type"])),
            "static" => format!("static {}", render.type_(&inner["type"])),
            "struct_field" => format!("field {}", render.type_(inner)),
            "variant" => format!("variant {}", tagged(&inner["kind"]).0),
            "type_alias" => format!("type{parameters} = {}", render.type_(&inner["type"])),
            "assoc_type" => format!("type{parameters}{bounds}{clauses}"),
            _ => format!("{kind}{parameters}{bounds}{clauses}"),
        };
        let mut add = |fact: &str| self.listing.add(format!("{path} {fact}"), features);
        add(&description);
        if inner["header"]["is_const"] == true {
            add("const-fn");
        }
        if inner["is_dyn_compatible"] == true {
            add("dyn-compatible");
        }
        if let Some(value) = inner["discriminant"]["value"].as_str() {
            add(&format!("discriminant {value}"));
        }
        match kind {
            "struct" | "variant" => self.fields(item, path, features),
            "enum" => self.variants(item, path, features),
            "trait" => self.trait_items(item, path, features),
            _ => {}
        }
    }

    fn fields(&mut self, owner: Item<'a>, path: &str, features: &Features) {
        let (kind, inner) = owner.inner();
        let ids = match tagged(&inner["kind"]) {
            ("tuple", ids) => ids,
            (_, named) => &named["fields"],
        };
        let fields = owner.members(ids).filter(|field| kind == "variant" || field.is_public());
        let fields: Vec<_> = fields.collect();
        for field in &fields {
            self.item(*field, &format!("{path}::{}", field.name()), &field.features(features));
        }
        let is_unit_variant = kind == "variant" && inner["kind"] == "plain";
        if owner.is_exhaustive() && fields.len() == list(ids).count() && !is_unit_variant {
            let names = sorted(fields.iter().map(|field| field.name().to_owned()), ", ");
            self.listing.add(format!("{path} has-only {{{names}}}"), features);
        }
    }

    fn variants(&mut self, owner: Item<'a>, path: &str, features: &Features) {
        let variants = || owner.members(&owner.inner().1["variants"]);
        for variant in variants() {
            self.item(variant, &format!("{path}::{}", variant.name()), &variant.features(features));
        }
        if owner.is_exhaustive() {
            // Keep the declaration order, because `as` casts, `Ord` and stored data depend on it.
            let names = joined(variants().map(|variant| variant.name().to_owned()));
            self.listing.add(format!("{path} has-only {{{names}}}"), features);
        }
    }

    fn trait_items(&mut self, owner: Item<'a>, path: &str, features: &Features) {
        for member in owner.members(&owner.inner().1["items"]) {
            let (path, features) =
                (format!("{path}::{}", member.name()), member.features(features));
            self.item(member, &path, &features);
            let is_required = match member.inner() {
                ("function", it) => it["has_body"] == false,
                ("assoc_const", it) => it["value"].is_null(),
                (_, it) => it["type"].is_null(),
            };
            if is_required {
                self.listing.add(format!("{path} required"), &features);
            }
        }
    }

    /// Lists an `impl` block whose enclosing module requires `features`.
    fn implementation(&mut self, block: Item<'a>, mut features: Features) {
        let (render, inner, document) = (self.renderer(block), block.inner().1, block.document);
        let (implementor, implemented) = (&inner["for"], &inner["trait"]);
        let mut mentioned = Vec::new();
        ids_in(implementor, &mut mentioned);
        ids_in(implemented, &mut mentioned);
        if !inner["blanket_impl"].is_null()
            || inner["is_negative"] == true
            || mentioned.iter().any(|id| self.names.is_private(document, id))
        {
            return;
        }
        let public: Vec<_> =
            mentioned.iter().filter_map(|id| self.names.public(document, id)).collect();
        let Some(subject) = public.first().map(|first| first.path.as_str()) else { return };
        features.extend(public.iter().flat_map(|it| it.features.iter().cloned()));
        let features = block.features(&features);
        let (target, clauses) = (render.type_(implementor), render.clauses(&inner["generics"]));
        let members = block.members(&inner["items"]);
        if implemented.is_null() {
            let context = around(" in impl", &(target.replacen(subject, "", 1) + &clauses), "");
            for member in members.filter(|member| member.is_public()) {
                let mut alone = Self { names: self.names, listing: Listing::default() };
                alone.item(
                    member,
                    &format!("{subject}::{}", member.name()),
                    &member.features(&features),
                );
                for (fact, features) in alone.listing.facts {
                    self.listing.add(fact + &context, &features);
                }
            }
            return;
        }
        let name = render.path(implemented);
        if inner["is_synthetic"] == true {
            // Omit the bounds of auto trait impls, because they are derived from private fields.
            if matches!(name.as_str(), "marker::Send" | "marker::Sync" | "marker::Unpin") {
                self.listing.add(format!("{subject} impl {name}"), &features);
            }
        } else if !UNSTABLE_TRAITS.contains(&name.as_str()) {
            let target = if target == subject { String::new() } else { format!(" for {target}") };
            let header = format!("{subject} impl {name}{target}");
            for member in members.filter(|member| member.inner().0 == "assoc_type") {
                let value = render.type_(&member.inner().1["type"]);
                self.listing.add(format!("{header} with {} = {value}", member.name()), &features);
            }
            self.listing.add(header + &clauses, &features);
        }
    }
}

/// Collects the ids of the types and traits that `value` mentions, outermost first.
fn ids_in<'a>(value: &'a Value, ids: &mut Vec<&'a Value>) {
    ids.extend(value.get("id"));
    let fields = value.as_object().into_iter().flat_map(|object| object.values());
    fields.chain(list(value)).for_each(|inner| ids_in(inner, ids));
}
