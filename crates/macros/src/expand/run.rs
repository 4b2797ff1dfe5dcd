//! Generates the future or the closure that runs a task's function and converts its result.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::Type;
use syn::spanned::Spanned;

use crate::function::{Function, Input, Output};
use crate::options::Options;

pub(super) fn run(function: &Function, options: &Options) -> TokenStream {
    // Extractors, which the worker provides, are evaluated inside the run, after middleware has added its extensions.
    let inputs = function.inputs.iter().map(|input| match input {
        Input::Argument(ident) => quote!(#ident),
        Input::Extractor(ty) => {
            let extract = quote_spanned!(ty.span()=> <#ty as ::celeriac::__private::Extractor>::extract);
            quote!(#extract(&__task)?)
        }
    });
    let (ident, is_async) = (&function.item.sig.ident, function.item.sig.asyncness.is_some());
    let wait = is_async.then(|| quote!(.await));
    let code = quote!(#ident::run(#(#inputs),*) #wait);
    let outcome = match &function.output {
        Output::Unit => quote!({ #code; ::core::result::Result::Ok(::celeriac::Value::Null) }),
        Output::Plain(ty) => {
            let value = quote_spanned!(ty.span()=> ::celeriac::__private::value::<#ty>);
            quote!(#value(#code))
        }
        Output::Fallible(ty) => {
            // With `retry_if` or `autoretry_for`, the type must be a `Result`. Plain `Fallible` accepts nothing else.
            let strict = quote_spanned!(ty.span()=> ::celeriac::__private::Fallible);
            let fallible = if options.chooses_retries() { strict } else { fallible(ty) };
            let outcome = quote_spanned!(ty.span()=> <#ty as #fallible>::outcome);
            let convert = convert(ty, options);
            quote!(#outcome(#code, |__error| #convert))
        }
    };
    let needs_task =
        options.chooses_retries() || function.inputs.iter().any(|input| matches!(input, Input::Extractor(_)));
    let task = needs_task.then(|| quote!(let __task = ::core::clone::Clone::clone(__task);));
    if is_async {
        quote!({ #task ::celeriac::Run::Async(::std::boxed::Box::pin(async move { #outcome })) })
    } else {
        quote!({ #task ::celeriac::Run::Blocking(::std::boxed::Box::new(move || #outcome)) })
    }
}

/// The trait that reads a type as a `Result` if it is one, and as a plain value otherwise.
pub(super) fn fallible(ty: &Type) -> TokenStream {
    let private = quote!(::celeriac::__private);
    quote!(#private::Fallible<{
        #[allow(unused_imports)]
        use #private::NoResult as _;
        #private::Probe::<#ty>::IS_RESULT
    }>)
}

/// Converts `__error` to a `TaskError`, and to a retry if `retry_if` or `autoretry_for` matches. By `&&&`, method
/// lookup takes the first of three traits that applies to the error's type (`celeriac/src/outcome.rs`).
fn convert(result: &Type, options: &Options) -> TokenStream {
    let private = quote!(::celeriac::__private);
    let method = |name: &str| syn::Ident::new(name, result.span());
    let (convert, as_dyn) = (method("convert"), method("as_dyn"));
    let mut converted = quote!(__kind.#convert(__error));
    if options.chooses_retries() {
        let by_function =
            options.retry_if.iter().map(|function| quote!(#private::holds(&__error, #function)));
        let by_type = options
            .autoretry_for
            .iter()
            .map(|ty| quote!(#private::is_caused_by::<#ty>(__kind.#as_dyn(&__error))));
        let conditions = by_function.chain(by_type);
        converted = quote! {
            if #(#conditions)||* {
                #private::retry(&__task, &::celeriac::NativeTask::options(&Self {}), #converted)
            } else {
                #converted
            }
        };
    }
    quote!({
        #[allow(unused_imports)]
        use #private::{IsConvertible as _, IsDynamic as _, IsText as _};
        let __kind = (&&&#private::Probe::of(&__error)).error_kind();
        #converted
    })
}
