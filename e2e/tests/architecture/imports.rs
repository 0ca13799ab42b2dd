//! The import graph of a crate, without test code.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::Visit;

use super::tree::{Modules, parse};

/// For each module, the modules that it imports.
pub(crate) type Edges = BTreeMap<String, BTreeSet<String>>;

/// Leaves out the crate root, which may re-export from every module.
pub(crate) fn edges(modules: &Modules) -> Edges {
    let mut edges = Edges::new();
    for (name, file) in modules.iter().filter(|(name, _)| !name.is_empty()) {
        let mut paths = Paths { module: name.split("::").map(str::to_owned).collect(), found: Vec::new() };
        paths.visit_file(&parse(file));
        let named = paths.found.iter().filter_map(|path| deepest(path, modules));
        edges.insert(name.clone(), named.filter(|other| other != name).collect());
    }
    edges
}

/// Merges each module at `depth` with its descendants, and keeps the imports between modules with the same parent.
pub(crate) fn between_siblings(edges: &Edges, depth: usize) -> Edges {
    let ancestor = |name: &str| -> Option<(String, String)> {
        let segments: Vec<&str> = name.split("::").collect();
        Some((segments.get(..depth)?.join("::"), segments[..depth - 1].join("::")))
    };
    let mut merged = Edges::new();
    // Unit tests in a file of their own may import anything, like those in an inline module.
    for (from, targets) in
        edges.iter().filter(|(from, _)| !from.split("::").any(|name| name.ends_with("tests")))
    {
        let Some((from, parent)) = ancestor(from) else { continue };
        let siblings = targets
            .iter()
            .filter_map(|to| ancestor(to))
            .filter(|(to, target_parent)| *target_parent == parent && *to != from);
        merged.entry(from.clone()).or_default().extend(siblings.map(|(to, _)| to));
    }
    merged
}

/// The longest prefix of `path` that names a module.
fn deepest(path: &[String], modules: &Modules) -> Option<String> {
    (1..=path.len()).rev().map(|n| path[..n].join("::")).find(|name| modules.contains_key(name))
}

struct Paths {
    module: Vec<String>,
    found: Vec<Vec<String>>,
}

impl Paths {
    fn add(&mut self, segments: &[String]) {
        let mut base = match segments.first().map(String::as_str) {
            Some("crate") => Vec::new(),
            Some("self") => self.module.clone(),
            Some("super") => self.module[..self.module.len() - 1].to_vec(),
            Some(_) => self.module.clone(), // a child module, or an external crate that matches no module
            None => return,
        };
        for (i, segment) in segments.iter().enumerate() {
            match segment.as_str() {
                "crate" | "self" => {}
                "super" if i == 0 => {}
                "super" => drop(base.pop()),
                other => base.push(other.to_owned()),
            }
        }
        if base != self.module {
            self.found.push(base);
        }
    }

    fn add_use(&mut self, prefix: &[String], tree: &syn::UseTree) {
        let with = |name: &syn::Ident| [prefix, &[name.to_string()]].concat();
        match tree {
            syn::UseTree::Path(path) => self.add_use(&with(&path.ident), &path.tree),
            syn::UseTree::Group(group) => {
                for item in &group.items {
                    self.add_use(prefix, item);
                }
            }
            syn::UseTree::Name(name) => self.add(&with(&name.ident)),
            syn::UseTree::Rename(rename) => self.add(&with(&rename.ident)),
            syn::UseTree::Glob(_) => self.add(prefix),
        }
    }
}

fn is_test(attributes: &[syn::Attribute]) -> bool {
    attributes.iter().any(|a| {
        a.path().is_ident("test")
            || (a.path().is_ident("cfg") && a.parse_args::<syn::Ident>().is_ok_and(|ident| ident == "test"))
    })
}

impl<'ast> Visit<'ast> for Paths {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_test(&item.attrs) {
            syn::visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        if !is_test(&item.attrs) {
            syn::visit::visit_item_fn(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.add_use(&[], &item.tree);
    }

    /// `pub(in a::b)` is a visibility, not an import.
    fn visit_vis_restricted(&mut self, _: &'ast syn::VisRestricted) {}

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Vec<_> = path.segments.iter().map(|s| s.ident.to_string()).collect();
        if segments.len() > 1 && path.leading_colon.is_none() {
            self.add(&segments);
        }
        syn::visit::visit_path(self, path);
    }
}
