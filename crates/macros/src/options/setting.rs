//! Reads the value of one option: a literal, which is checked here, or a constant, which the compiler checks.

use std::num::NonZeroU32;
use std::time::Duration;

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::parse::{Parse, ParseStream};
use syn::spanned::Spanned;
use syn::{Error, Expr, ExprLit, ExprPath, ExprUnary, Ident, Lit, Token, UnOp};

const RATE: &str = "a rate, such as \"10/s\", \"10/m\" or \"10/h\"";

/// The values that an option takes.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Flag,
    Seconds,
    /// Seconds. Alone it is one second (Celery's `True`), `false` is no back-off.
    Backoff,
    Retries,
    Priority,
    /// A number of starts per second, or text such as `10/m`. 0 is no limit.
    Rate,
    Text,
}

/// `name` or `name = value`.
pub(super) struct Setting {
    pub(super) name: Ident,
    pub(super) value: Option<Expr>,
}

impl Parse for Setting {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let name = input.parse()?;
        let mut value =
            if input.parse::<Option<Token![=]>>()?.is_some() { Some(input.parse()?) } else { None };
        // `macro_rules!` puts its arguments into invisible brackets.
        while let Some(Expr::Group(group)) = value {
            value = Some(*group.expr);
        }
        Ok(Setting { name, value })
    }
}

impl Setting {
    /// The value for a field of `TaskOptions`.
    pub(super) fn value_of(&self, kind: Kind) -> syn::Result<TokenStream> {
        let none = quote!(::core::option::Option::None);
        let value = match (kind, &self.value, self.literal()) {
            (Kind::Flag, ..) => self.or_constant(&quote!(bool), self.flag())?,
            (Kind::Backoff, _, Some(Lit::Bool(flag))) if !flag.value => return Ok(none),
            (Kind::Backoff, None, _) | (Kind::Backoff, _, Some(Lit::Bool(_))) => {
                duration(Duration::from_secs(1))
            }
            (Kind::Seconds | Kind::Backoff, ..) => self.time()?,
            (Kind::Retries, Some(Expr::Path(path)), _) if path.path.is_ident("None") => return Ok(none),
            (Kind::Retries, ..) => {
                let count = self.integer::<u32>("a number from 0 to 4294967295, or `None` for no limit");
                self.or_constant(&quote!(u32), count)?
            }
            (Kind::Priority, ..) => {
                self.or_constant(&quote!(u8), self.integer::<u8>("a number from 0 to 255"))?
            }
            (Kind::Rate, ..) => {
                let rate = self.rate_text()?;
                quote!(::celeriac::Rate::parse(#rate).unwrap_or_default())
            }
            (Kind::Text, ..) => {
                let text = self.text()?;
                quote!(::std::borrow::ToOwned::to_owned(#text))
            }
        };
        Ok(quote!(::core::convert::Into::into(#value)))
    }

    /// The value of a limit for the whole cluster. `AppBuilder::build` checks the constants, and keys such as
    /// `"{user}"`.
    pub(super) fn limit(&self) -> syn::Result<TokenStream> {
        match (self.name.to_string().as_str(), self.literal()) {
            ("concurrency_limit", _) => {
                self.or_constant(&quote!(u32), self.integer("a number from 1").map(NonZeroU32::get))
            }
            ("global_rate_limit", _) => self.rate_text(),
            ("unique_period", _) => {
                self.time().map(|time| quote!(::std::string::ToString::to_string(&#time.as_secs_f64())))
            }
            ("unique", Some(Lit::Str(mode)))
                if ["until_started", "until_finished"].contains(&&*mode.value()) =>
            {
                Ok(quote!(#mode))
            }
            ("unique", _) => {
                let expected = "no value, \"until_started\" or \"until_finished\"";
                self.flag().map(|flag| quote!(#flag)).map_err(|_| self.wrong(expected))
            }
            _ => self.text(),
        }
    }

    /// The value, if it is a constant expression and no literal. `-1` and a name with a lower-case letter, such as
    /// `mail` or `True`, are mistakes. They give `None`, because the macro's error is clearer than the compiler's.
    fn constant(&self) -> Option<&Expr> {
        self.value.as_ref().filter(|value| match value {
            Expr::Lit(_) | Expr::Unary(ExprUnary { op: UnOp::Neg(_), .. }) => false,
            Expr::Path(path) => {
                path.path.get_ident().is_none_or(|name| !name.to_string().contains(char::is_lowercase))
            }
            _ => true,
        })
    }

    /// Generates the constant with the primitive type `ty`, or else the literal, whose error counts only then.
    fn or_constant(
        &self,
        ty: &TokenStream,
        literal: syn::Result<impl quote::ToTokens>,
    ) -> syn::Result<TokenStream> {
        match self.constant() {
            Some(value) => Ok(quote!({ const __VALUE: ::core::primitive::#ty = #value; __VALUE })),
            None => literal.map(|literal| quote!(#literal)),
        }
    }

    /// If the value is a constant, generates it with an assertion at compile time that the `const fn` `check` accepts
    /// it.
    fn checked(&self, check: &TokenStream, expected: &str) -> Option<TokenStream> {
        let (value, message) = (self.constant()?, format!("`{}` takes {expected}", self.name));
        let assert = quote_spanned!(value.span()=> ::core::assert!(#check(__VALUE), #message));
        Some(quote!({ const __VALUE: &::core::primitive::str = #value; const _: () = #assert; __VALUE }))
    }

    /// Generates a `Duration`, from literal seconds or from a constant.
    fn time(&self) -> syn::Result<TokenStream> {
        let Some(value) = self.constant() else { return self.seconds().map(duration) };
        Ok(quote_spanned!(value.span()=> ::celeriac::__private::time(const { #value })))
    }

    fn rate_text(&self) -> syn::Result<TokenStream> {
        let constant = self.checked(&quote!(::celeriac::__private::is_rate), RATE);
        constant.map_or_else(|| self.rate().map(|rate| quote!(#rate)), Ok)
    }

    fn literal(&self) -> Option<&Lit> {
        match &self.value {
            Some(Expr::Lit(ExprLit { lit, .. })) => Some(lit),
            _ => None,
        }
    }

    pub(super) fn flag(&self) -> syn::Result<bool> {
        match (&self.value, self.literal()) {
            (None, _) => Ok(true),
            (_, Some(Lit::Bool(flag))) => Ok(flag.value),
            _ => Err(self.wrong("`true`, `false` or no value")),
        }
    }

    pub(super) fn seconds(&self) -> syn::Result<Duration> {
        let seconds = match self.literal() {
            Some(Lit::Int(number)) if number.suffix().is_empty() => number.base10_parse().ok(),
            Some(Lit::Float(number)) if number.suffix().is_empty() => number.base10_parse().ok(),
            _ => None,
        };
        seconds
            .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
            .ok_or_else(|| self.wrong("seconds, such as 30 or 2.5"))
    }

    /// Checks a rate by the rules of `celeriac::Rate::parse`.
    fn rate(&self) -> syn::Result<String> {
        let text = match self.literal() {
            Some(Lit::Str(text)) => text.value(),
            Some(Lit::Int(number)) if number.suffix().is_empty() => number.base10_digits().to_owned(),
            Some(Lit::Float(number)) if number.suffix().is_empty() => number.base10_digits().to_owned(),
            _ => String::new(),
        };
        let (count, unit) = text.split_once('/').unwrap_or((&text, "s"));
        let is_rate = count.trim().parse().is_ok_and(|count: f64| count.is_finite() && count >= 0.0);
        if is_rate && ["", "s", "m", "h"].contains(&unit) { Ok(text) } else { Err(self.wrong(RATE)) }
    }

    fn integer<N: std::str::FromStr<Err: std::fmt::Display>>(&self, expected: &str) -> syn::Result<N> {
        match self.literal() {
            Some(Lit::Int(number)) => number.base10_parse().map_err(|_| self.wrong(expected)),
            _ => Err(self.wrong(expected)),
        }
    }

    /// A `&'static str`.
    pub(super) fn text(&self) -> syn::Result<TokenStream> {
        let check = quote!(!::core::primitive::str::is_empty);
        match (self.literal(), self.checked(&check, "a text that is not empty")) {
            (Some(Lit::Str(text)), _) if !text.value().is_empty() => Ok(quote!(#text)),
            (_, Some(constant)) => Ok(constant),
            _ => Err(self.wrong("a string literal or a constant")),
        }
    }

    pub(super) fn function(&self) -> syn::Result<Expr> {
        match &self.value {
            Some(function @ (Expr::Path(_) | Expr::Closure(_))) => Ok(function.clone()),
            _ => Err(self.wrong("a function or closure from a reference to the error to `bool`")),
        }
    }

    pub(super) fn types(&self) -> syn::Result<Vec<ExprPath>> {
        let listed: Vec<&Expr> = match &self.value {
            Some(Expr::Tuple(tuple)) => tuple.elems.iter().collect(),
            Some(Expr::Paren(one)) => vec![&one.expr],
            one => one.iter().collect(),
        };
        let paths =
            listed.into_iter().map(|ty| if let Expr::Path(path) = ty { Some(path.clone()) } else { None });
        let paths = paths.collect::<Option<Vec<_>>>().filter(|paths| !paths.is_empty());
        paths.ok_or_else(|| self.wrong("error types, such as `(std::io::Error, reqwest::Error)`"))
    }

    pub(super) fn wrong(&self, expected: &str) -> Error {
        let message = format!("`{}` takes {expected}", self.name);
        match &self.value {
            Some(value) => Error::new_spanned(value, message),
            None => Error::new(self.name.span(), message),
        }
    }
}

fn duration(time: Duration) -> TokenStream {
    let (seconds, nanoseconds) = (time.as_secs(), time.subsec_nanos());
    quote!(::core::time::Duration::new(#seconds, #nanoseconds))
}
