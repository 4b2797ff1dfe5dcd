//! Finds what a program's own `impl` adds to a task, so that the macro does not generate the same name.
//!
//! Rust has no inherent function that gives way to another, and a trait's function would need an import at every call.
//! An attribute receives only its own item, so this reads the task's source file.

use syn::{Attribute, Ident, ImplItem, Item, Stmt, Type};

/// Whether an `impl` beside the task has an item of this name. False if the source is not available.
pub(crate) fn has(task: &Ident, name: &str) -> bool {
    let path = proc_macro::is_available().then(|| proc_macro::Span::call_site().local_file()).flatten();
    // The source of a doctest may be Markdown.
    let path = path.filter(|path| path.extension().is_some_and(|extension| extension == "rs"));
    path.and_then(|path| std::fs::read_to_string(path).ok()).is_some_and(|text| is_in_file(&text, task, name))
}

fn is_in_file(text: &str, task: &Ident, name: &str) -> bool {
    // Most files need no parsing.
    text.contains(&format!("impl {task}"))
        && syn::parse_file(text).is_ok_and(|file| is_in_scope(file.items, task, name))
}

fn is_in_scope(items: Vec<Item>, task: &Ident, name: &str) -> bool {
    let is_task = |item: &Item| matches!(item, Item::Fn(function) if function.sig.ident == *task);
    (items.iter().any(is_task) && items.iter().any(|item| adds(item, task, name)))
        || items.into_iter().any(|item| is_in_scope(inner_items(item), task, name))
}

fn inner_items(item: Item) -> Vec<Item> {
    let declared = |statement| if let Stmt::Item(item) = statement { Some(item) } else { None };
    match item {
        Item::Mod(module) if is_unconditional(&module.attrs) => module.content.unwrap_or_default().1,
        Item::Fn(function) if is_unconditional(&function.attrs) => {
            function.block.stmts.into_iter().filter_map(declared).collect()
        }
        _ => Vec::new(),
    }
}

fn adds(item: &Item, task: &Ident, name: &str) -> bool {
    let Item::Impl(block) = item else { return false };
    let has_name = |item: &ImplItem| match item {
        ImplItem::Fn(function) => function.sig.ident == name && is_unconditional(&function.attrs),
        ImplItem::Const(constant) => constant.ident == name && is_unconditional(&constant.attrs),
        _ => false,
    };
    matches!(&*block.self_ty, Type::Path(ty) if ty.path.is_ident(task))
        && block.trait_.is_none()
        && is_unconditional(&block.attrs)
        && block.items.iter().any(has_name)
}

/// A program whose own item is switched off may rely on the generated one.
fn is_unconditional(attributes: &[Attribute]) -> bool {
    !attributes.iter().any(|attribute| attribute.path().is_ident("cfg"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_item_that_would_collide_counts() {
        for (text, collides) in [
            ("fn add() {} impl add { pub fn s() {} }", true),
            ("mod tasks { fn main() { impl add { fn s() {} } fn add() {} } }", true),
            ("fn add() {} impl add { fn si() {} } impl Step for add { fn s() {} }", false),
            ("fn add() {} impl add_all { fn s() {} } // impl add { fn s() {} }", false),
            ("fn add() {} mod other { struct add; impl add { fn s() {} } }", false),
            ("fn add() {} #[cfg(old)] impl add { fn s() {} } impl add { #[cfg(old)] fn s() {} }", false),
        ] {
            assert_eq!(is_in_file(text, &quote::format_ident!("add"), "s"), collides, "{text}");
        }
    }
}
