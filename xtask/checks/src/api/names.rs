//! The public paths of items, and the features that each path needs.
//!
//! rustdoc identifies an item by where it is defined, which is often a private module. A listing uses a public path
//! instead, so that an item can move without changing a line.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::metadata::{list, text};

/// A set of Cargo features, each written as `package/feature`.
pub(super) type Features = BTreeSet<String>;

/// Identifies an item across crates: the path of its definition, and its kind.
type Key = (String, String);

/// An item in rustdoc's JSON for one crate.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) document: &'a Value,
    pub(super) json: &'a Value,
}

impl<'a> Item<'a> {
    pub(super) fn find(document: &'a Value, id: &Value) -> Option<Self> {
        Some(Self { document, json: document["index"].get(id.to_string())? })
    }

    /// Returns the items that the crate defines.
    pub(super) fn all(document: &'a Value) -> impl Iterator<Item = Self> {
        let items = document["index"].as_object().into_iter().flat_map(|index| index.values());
        items.filter(|json| json["crate_id"] == 0).map(move |json| Self { document, json })
    }

    /// Returns the items of the same crate with these ids.
    pub(super) fn members(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        list(ids).filter_map(move |id| Self::find(self.document, id))
    }

    pub(super) fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    /// Returns the item's kind, such as `struct`, and the kind-specific data.
    pub(super) fn inner(self) -> (&'a str, &'a Value) {
        tagged(&self.json["inner"])
    }

    pub(super) fn is_public(self) -> bool {
        self.json["visibility"] == "public"
    }

    pub(super) fn is_exhaustive(self) -> bool {
        !list(&self.json["attrs"]).any(|attribute| attribute == "non_exhaustive")
    }

    /// Returns `outer` and the features that the item's own `cfg` attributes name.
    pub(super) fn features(self, outer: &Features) -> Features {
        let package = Self::find(self.document, &self.document["root"]).map_or("", Self::name);
        let package = package.replace('_', "-");
        let attributes = list(&self.json["attrs"]).map(|attribute| text(&attribute["other"]));
        let conditions = attributes.filter(|attribute| attribute.contains("CfgTrace"));
        let features = conditions
            .flat_map(|condition| condition.split(r#"name: "feature", value: Some(""#).skip(1))
            .filter_map(|rest| Some(format!("{package}/{}", rest.split_once('"')?.0)));
        features.chain(outer.iter().cloned()).collect()
    }
}

/// Splits a serialized enum into the name of its variant and its content.
pub(super) fn tagged(value: &Value) -> (&str, &Value) {
    let entry = value.as_object().and_then(|object| object.iter().next());
    entry.map_or((text(value), &Value::Null), |(tag, content)| (tag, content))
}

fn key(document: &Value, id: &Value) -> Option<Key> {
    let summary = document["paths"].get(id.to_string())?;
    let path: Vec<_> = list(&summary["path"]).map(text).collect();
    Some((path.join("::"), text(&summary["kind"]).to_owned()))
}

/// A path by which other crates can name an item.
pub(super) struct PublicPath {
    pub(super) path: String,
    pub(super) features: Features,
    /// Whether the path is a type alias. An alias cannot be used to import variants or construct tuple structs.
    pub(super) is_alias: bool,
}

/// An item and its public paths. The first path names the item in the listing.
pub(super) struct Export<'a> {
    /// `None` for an item of another project.
    pub(super) item: Option<Item<'a>>,
    pub(super) paths: Vec<PublicPath>,
}

/// The public names of everything in a set of crates.
pub(super) struct Names<'a> {
    definitions: BTreeMap<Key, Item<'a>>,
    exports: BTreeMap<Key, Export<'a>>,
}

impl<'a> Names<'a> {
    /// Finds all public paths. If an item has several, a path for which `was_released` returns `true` is preferred.
    pub(super) fn new(
        documents: &'a [Value],
        is_public: impl Fn(&str) -> bool,
        was_released: impl Fn(&str) -> bool,
    ) -> Self {
        let items = documents.iter().flat_map(Item::all);
        let definitions = items.filter_map(|it| Some((key(it.document, &it.json["id"])?, it)));
        let mut names = Self { definitions: definitions.collect(), exports: BTreeMap::new() };
        let roots = documents.iter().filter_map(|it| Item::find(it, &it["root"]));
        for root in roots.filter(|root| is_public(root.name())) {
            names.add(root.document, &root.json["id"], root.name(), Features::new(), 0);
        }
        for Export { item, paths } in names.exports.values_mut() {
            let own = item.map_or("", Item::name);
            paths.sort_by_cached_key(|PublicPath { path, is_alias, .. }| {
                let is_renamed = path.rsplit("::").next() != Some(own);
                let home = item.and_then(|it| Item::find(it.document, &it.document["root"]));
                let is_other_crate = path.split("::").next() != home.map(Item::name);
                (
                    !was_released(path),
                    *is_alias,
                    is_other_crate,
                    is_renamed,
                    path.len(),
                    path.clone(),
                )
            });
        }
        names
    }

    pub(super) fn exports(&self) -> impl Iterator<Item = (&str, &Export<'a>)> {
        self.exports.iter().map(|((definition, _), export)| (definition.as_str(), export))
    }

    /// Returns the preferred path of the item `id` of `document`, if it is a public item of this workspace.
    pub(super) fn public(&self, document: &Value, id: &Value) -> Option<&PublicPath> {
        let export = self.exports.get(&key(document, id)?)?;
        export.item.and(export.paths.first())
    }

    /// Returns `true` if `id` is an item of this workspace that other crates cannot name.
    pub(super) fn is_private(&self, document: &Value, id: &Value) -> bool {
        let is_private =
            |key| self.definitions.contains_key(&key) && !self.exports.contains_key(&key);
        key(document, id).is_none_or(is_private)
    }

    /// Returns a name for the item `id` of `document` that does not depend on private modules.
    pub(super) fn of(&self, document: &Value, id: &Value) -> String {
        match self.public(document, id) {
            Some(public) => public.path.clone(),
            None => key(document, id).map_or_else(|| "_".to_owned(), |(path, _)| shorten(&path)),
        }
    }

    /// Records that `path` leads to the item `id`, and recurses into modules.
    fn add(&mut self, document: &Value, id: &Value, path: &str, features: Features, depth: usize) {
        let Some(key) = key(document, id) else { return };
        let item = self.definitions.get(&key).copied();
        let renamed = item.and_then(|item| self.renamed_by(item));
        let is_alias = renamed.is_some();
        let (key, item) = renamed.map_or((key, item), |(key, item)| (key, Some(item)));
        let is_crate = item.is_some_and(|item| item.inner().1["is_crate"] == true);
        // The contents of a re-exported crate are only listed under that crate's own name.
        if let Some(module) = item.filter(|_| !is_crate || depth == 0) {
            self.add_contents(module, path, &features, depth + 1, &[]);
        }
        let export = self.exports.entry(key).or_insert(Export { item, paths: Vec::new() });
        export.paths.push(PublicPath { path: path.to_owned(), features, is_alias });
    }

    /// Records the public items of `module` under `path`, except for the modules that are named in `shadowed`.
    fn add_contents(
        &mut self,
        module: Item<'a>,
        path: &str,
        features: &Features,
        depth: usize,
        shadowed: &[&str],
    ) {
        /// Modules may re-export each other in a cycle.
        const DEPTH_MAX: usize = 8;
        let ("module", inner) = module.inner() else { return };
        // A module that is declared here takes precedence over one that a glob imports.
        let declared =
            module.members(&inner["items"]).filter(|it| it.inner().0 == "module" && it.is_public());
        let declared: Vec<_> = declared.map(Item::name).chain(shadowed.iter().copied()).collect();
        for item in module.members(&inner["items"]).filter(|it| it.is_public() && depth < DEPTH_MAX)
        {
            let (document, features) = (item.document, item.features(features));
            let (name, id) = match item.inner() {
                ("use", import) if import["is_glob"] == true => {
                    let source = key(document, &import["id"]);
                    if let Some(&source) = source.and_then(|key| self.definitions.get(&key)) {
                        self.add_contents(source, path, &features, depth + 1, &declared);
                    }
                    continue;
                }
                ("use", import) => (text(&import["name"]), &import["id"]),
                ("module", _) if shadowed.contains(&item.name()) => continue,
                _ => (item.name(), &item.json["id"]),
            };
            self.add(document, id, &format!("{path}::{name}"), features, depth);
        }
    }

    /// If `alias` is a type alias that merely renames a struct or an enum of this workspace, returns that type.
    fn renamed_by(&self, alias: Item<'a>) -> Option<(Key, Item<'a>)> {
        let ("type_alias", inner) = alias.inner() else { return None };
        let target = inner["type"].get("resolved_path")?;
        let key = key(alias.document, &target["id"])?;
        let item = *self.definitions.get(&key)?;
        let ("struct" | "enum", definition) = item.inner() else { return None };
        let parameters = || list(&inner["generics"]["params"]).map(|it| &it["name"]);
        let arguments = list(&target["args"]["angle_bracketed"]["args"])
            .map(|it| it.get("lifetime").unwrap_or(&it["type"]["generic"]));
        let passes_all = parameters().count() == list(&definition["generics"]["params"]).count();
        (passes_all && parameters().eq(arguments)).then_some((key, item))
    }
}

/// Reduces the path of a definition to its crate and name or, in the standard library, its top module and name.
pub(super) fn shorten(path: &str) -> String {
    let parts: Vec<_> = path.split("::").collect();
    match parts[..] {
        ["std" | "core" | "alloc", first, .., name] | [first, .., name] => {
            format!("{first}::{name}")
        }
        _ => path.to_owned(),
    }
}
