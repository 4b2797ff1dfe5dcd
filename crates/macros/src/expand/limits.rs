//! Generates the limits of a task for the whole cluster.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::ext::IdentExt;

use crate::function::{Absent, Function, Parameter};
use crate::options::Options;

/// Generates `Declaration::limits`: the options, and the parameters with their defaults, which a limit's key may name.
pub(super) fn value(function: &Function, options: &Options) -> TokenStream {
    if options.limits.is_empty() {
        return quote!(::core::default::Default::default());
    }
    let limits = quote!(::celeriac::__private::limits);
    let values = options.limits.iter().map(|(name, value)| {
        let name = name.to_string();
        quote!((#name, ::celeriac::Value::from(#value)))
    });
    let named = function.parameters.iter().map(|Parameter { ident, ty, absent }| {
        let name = ident.unraw().to_string();
        let default = match absent {
            Absent::None => quote!(::core::option::Option::Some(::celeriac::Value::Null)),
            Absent::Default(value) if !uses_parameter(value.to_token_stream(), function) => {
                quote!({ let value: #ty = #value; ::celeriac::__private::to_value(&value).ok() })
            }
            Absent::Default(_) | Absent::Error => quote!(::core::option::Option::None),
        };
        quote!(#limits::Parameter { name: ::std::borrow::ToOwned::to_owned(#name), default: #default })
    });
    let (positional, has_args, has_kwargs) =
        (function.parameters.len(), function.args.is_some(), function.kwargs.is_some());
    quote! {
        #limits::Options {
            values: ::core::iter::FromIterator::from_iter([#(#values),*]),
            parameters: #limits::Parameters {
                named: ::std::vec![#(#named),*],
                positional: #positional,
                has_args: #has_args,
                has_kwargs: #has_kwargs,
            },
        }
    }
}

/// Whether a default's expression may use a parameter. Its value is then unknown before the call.
fn uses_parameter(code: TokenStream, function: &Function) -> bool {
    code.into_iter().any(|token| match token {
        TokenTree::Ident(ident) => function.parameters.iter().any(|parameter| parameter.ident == ident),
        TokenTree::Group(group) => uses_parameter(group.stream(), function),
        // A string may name a parameter, as in `format!("{account}")`.
        TokenTree::Literal(literal) => literal.to_string().contains('{'),
        TokenTree::Punct(_) => false,
    })
}
