//! Generates the type of a task with a parameter such as `pool: State<Pool>` or `item: model::Task`.
//!
//! That is an extractor, which the worker provides, unless the program has its own type of this name: then it is an argument,
//! also of `new`. A macro cannot resolve names. So it generates a type with a `const bool` for each such name, and an
//! implementation for each combination, called a reading. An alias lets the compiler fill in the constants.

use std::collections::BTreeMap;

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;

use crate::function::{Function, path};

/// Generates the type with all its readings, or `None` if it has only one. `head` has the type's attributes. `read`
/// parses the function, given the paths that count as the program's own types. `implement` generates one reading.
pub(super) fn all(
    head: &TokenStream,
    function: &Function,
    read: impl Fn(&[String]) -> syn::Result<Function>,
    implement: impl Fn(&Function, &TokenStream) -> TokenStream,
) -> Option<TokenStream> {
    let (vis, ident, unresolved) = (&function.item.vis, &function.item.sig.ident, &function.unresolved);
    let (generic, private) = (format_ident!("__{}", ident), quote!(::celeriac::__private));
    let by_path: BTreeMap<_, _> = unresolved.iter().map(|ty| (path(ty), ty)).collect();
    let reading = |own: &Vec<String>| {
        let extracts = by_path.keys().map(|path| !own.contains(path));
        // `for<'a>` keeps the compiler from refusing the bounds of a reading that does not apply.
        let bounds = unresolved.iter().map(|ty| {
            let bound = if own.contains(&path(ty)) { quote!(Argument) } else { quote!(Extractor) };
            quote!(for<'a> #ty: #private::#bound)
        });
        Some(implement(&read(own).ok()?, &quote!(#generic<#(#extracts),*> where #(#bounds),*)))
    };
    let readings: Vec<_> = subsets(by_path.keys()).iter().filter_map(reading).collect();
    if readings.len() < 2 {
        return None;
    }
    let flags = (0..by_path.len()).map(|index| format_ident!("EXTRACTS_{}", index));
    let types = by_path.values();
    // If no reading applies, this check makes the compiler report that at the parameter.
    let check = quote_spanned!(unresolved.first().span()=> ::celeriac::__private::is_task::<#ident>);
    Some(quote! {
        #[doc(hidden)]
        #[allow(non_camel_case_types)]
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        #vis struct #generic<#(const #flags: bool),*> {}

        #head
        #vis type #ident = #generic<#({
            #[allow(unused_imports)]
            use #private::NoExtractor as _;
            #private::Probe::<#types>::IS_EXTRACTOR
        }),*>;

        const _: fn() = #check;

        #(#readings)*
    })
}

fn subsets<'a>(paths: impl Iterator<Item = &'a String>) -> Vec<Vec<String>> {
    let mut subsets = vec![Vec::new()];
    for path in paths {
        let without = subsets.clone();
        subsets.extend(without.into_iter().map(|subset| [subset, vec![path.clone()]].concat()));
    }
    subsets
}
