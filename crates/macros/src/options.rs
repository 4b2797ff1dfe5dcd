//! Parses the options in the attribute's brackets.

use std::num::NonZeroU32;
use std::time::Duration;

use proc_macro2::TokenStream;
use quote::quote;
use syn::parse::{Parse, ParseStream};
use syn::punctuated::Punctuated;
use syn::{Error, Expr, ExprLit, ExprPath, Ident, Lit, LitBool, LitInt, LitStr, Token};

/// The options of a task.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) name: Option<LitStr>,
    /// The names of all that are given.
    pub(crate) named: Vec<String>,
    pub(crate) bind: Option<Ident>,
    pub(crate) is_resumable: bool,
    /// The option `every` or `cron`, and its `Period`.
    pub(crate) period: Option<(Ident, TokenStream)>,
    /// The option `retry_if`, a function of the error.
    pub(crate) retry_if: Option<Expr>,
    /// The types of errors in the option `autoretry_for`.
    pub(crate) autoretry_for: Vec<ExprPath>,
    /// The limits for the whole cluster, with their values.
    pub(crate) limits: Vec<(Ident, Lit)>,
    /// The fields of `TaskOptions` that are set, with their values.
    pub(crate) fields: Vec<(Ident, TokenStream)>,
}

impl Options {
    /// Whether the task says which of its errors are retried.
    pub(crate) fn chooses_retries(&self) -> bool {
        self.retry_if.is_some() || !self.autoretry_for.is_empty()
    }
}

/// The values that an option takes.
#[derive(Clone, Copy)]
enum Kind {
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

/// The options that are fields of `TaskOptions`.
const FIELDS: &[(&str, Kind)] = &[
    ("max_retries", Kind::Retries),
    ("default_retry_delay", Kind::Seconds),
    ("autoretry", Kind::Flag),
    ("retry_backoff", Kind::Backoff),
    ("retry_backoff_max", Kind::Seconds),
    ("retry_jitter", Kind::Flag),
    ("acks_late", Kind::Flag),
    ("acks_on_failure_or_timeout", Kind::Flag),
    ("ignore_result", Kind::Flag),
    ("store_errors_even_if_ignored", Kind::Flag),
    ("track_started", Kind::Flag),
    ("time_limit", Kind::Seconds),
    ("soft_time_limit", Kind::Seconds),
    ("rate_limit", Kind::Rate),
    ("send_events", Kind::Flag),
    ("queue", Kind::Text),
    ("priority", Kind::Priority),
    ("expires", Kind::Seconds),
    ("serializer", Kind::Text),
    ("compression", Kind::Text),
];

/// The limits for the whole cluster, each with an option that needs it.
const LIMITS: [[&str; 2]; 4] = [
    ["concurrency_limit", "concurrency_key"],
    ["global_rate_limit", "global_rate_key"],
    ["unique", "unique_key"],
    ["unique", "unique_period"],
];

/// `name` or `name = value`.
struct Setting {
    name: Ident,
    value: Option<Expr>,
}

impl Parse for Setting {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let name = input.parse()?;
        let value = if input.parse::<Option<Token![=]>>()?.is_some() { Some(input.parse()?) } else { None };
        Ok(Setting { name, value })
    }
}

impl Parse for Options {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let settings = Punctuated::<Setting, Token![,]>::parse_terminated(input)?;
        let mut options = Options::default();
        let mut seen: Vec<Ident> = Vec::new();
        let (mut limits, mut acks_early) = ((None, None), None);
        let (mut every, mut cron, mut timezone) = (None, None, None);
        for setting in settings {
            if seen.contains(&setting.name) {
                return Err(Error::new(setting.name.span(), format!("`{}` is given twice", setting.name)));
            }
            seen.push(setting.name.clone());
            let name = setting.name.to_string();
            match name.as_str() {
                "name" => options.name = Some(setting.text()?),
                "every" => every = Some((setting.text()?, setting.name)),
                "cron" => cron = Some((setting.text()?, setting.name)),
                "timezone" => timezone = Some((setting.text()?, setting.name)),
                "resumable" => options.is_resumable = setting.flag()?,
                "retry_if" => options.retry_if = Some(setting.function()?),
                "autoretry_for" => options.autoretry_for = setting.types()?,
                "bind" if setting.value.is_none() => options.bind = Some(setting.name),
                "bind" => return Err(setting.wrong("no value")),
                name if LIMITS.as_flattened().contains(&name) => {
                    options.limits.push((setting.name.clone(), setting.limit()?))
                }
                _ => {
                    let kind = FIELDS.iter().find(|(field, _)| *field == name).map(|(_, kind)| *kind);
                    let value = setting.value_of(kind.ok_or_else(|| setting.unknown())?)?;
                    match name.as_str() {
                        "acks_late" if !setting.flag()? => acks_early = Some(setting.name.span()),
                        "time_limit" => limits.0 = setting.seconds().ok(),
                        "soft_time_limit" => {
                            limits.1 = setting.seconds().ok().map(|soft| (soft, setting.name.span()))
                        }
                        _ => {}
                    }
                    options.fields.push((setting.name, value));
                }
            }
        }
        let choice = seen.iter().find(|name| *name == "retry_if" || *name == "autoretry_for");
        if let Some((choice, all)) = choice.zip(seen.iter().find(|name| *name == "autoretry")) {
            let message =
                format!("`autoretry` retries all errors, and `{choice}` only some: remove one of them");
            return Err(Error::new(all.span(), message));
        }
        if let Some(span) = acks_early.filter(|_| options.is_resumable) {
            return Err(Error::new(span, "`resumable` contradicts `acks_late = false`"));
        }
        for [limit, key] in LIMITS {
            if let Some(key) =
                seen.iter().find(|name| *name == key).filter(|_| seen.iter().all(|name| name != limit))
            {
                return Err(Error::new(key.span(), format!("`{key}` needs `{limit}`")));
            }
        }
        options.named = seen.iter().map(Ident::to_string).collect();
        options.period = period(every, cron, timezone)?;
        match limits {
            (Some(hard), Some((soft, span))) if soft > hard => {
                Err(Error::new(span, "`soft_time_limit` must be less than or equal to `time_limit`"))
            }
            _ => Ok(options),
        }
    }
}

/// The text of an option, and its name.
type Text = Option<(LitStr, Ident)>;

/// `AppBuilder::build` checks the texts.
fn period(every: Text, cron: Text, timezone: Text) -> syn::Result<Option<(Ident, TokenStream)>> {
    let period = quote!(::celeriac::__private::Period);
    match (every, cron, timezone) {
        (Some(_), Some((_, name)), _) => {
            Err(Error::new(name.span(), "use either `every` or `cron`, not both"))
        }
        (_, None, Some((_, name))) => Err(Error::new(name.span(), "`timezone` needs `cron`")),
        (Some((text, name)), ..) => Ok(Some((name, quote!(#period::Every(#text))))),
        (_, Some((text, name)), None) => {
            Ok(Some((name, quote!(#period::Cron(#text, ::core::option::Option::None)))))
        }
        (_, Some((text, name)), Some((zone, _))) => {
            Ok(Some((name, quote!(#period::Cron(#text, ::core::option::Option::Some(#zone))))))
        }
        (None, None, None) => Ok(None),
    }
}

impl Setting {
    fn value_of(&self, kind: Kind) -> syn::Result<TokenStream> {
        Ok(match kind {
            Kind::Flag => {
                let flag = self.flag()?;
                quote!(#flag)
            }
            Kind::Seconds => duration(self.seconds()?),
            Kind::Backoff => match &self.value {
                None => duration(Duration::from_secs(1)),
                Some(Expr::Lit(ExprLit { lit: Lit::Bool(flag), .. })) => {
                    let some = duration(Duration::from_secs(1));
                    if flag.value { some } else { return Ok(quote!(::core::option::Option::None)) }
                }
                Some(_) => duration(self.seconds()?),
            },
            Kind::Retries => match &self.value {
                Some(Expr::Path(path)) if path.path.is_ident("None") => {
                    return Ok(quote!(::core::option::Option::None));
                }
                _ => {
                    let count: u32 = self.integer("a number from 0 to 4294967295, or `None` for no limit")?;
                    quote!(#count)
                }
            },
            Kind::Priority => {
                let priority: u8 = self.integer("a number from 0 to 255")?;
                quote!(#priority)
            }
            Kind::Rate => {
                let rate = self.rate()?;
                return Ok(quote!(::celeriac::Rate::parse(#rate).unwrap_or_default()));
            }
            Kind::Text => {
                let text = self.text()?;
                quote!(::std::borrow::ToOwned::to_owned(#text))
            }
        })
        .map(|value| quote!(::core::convert::Into::into(#value)))
    }

    /// `AppBuilder::build` checks the templates.
    fn limit(&self) -> syn::Result<Lit> {
        let span = self.name.span();
        Ok(match (self.name.to_string().as_str(), self.literal()) {
            ("concurrency_limit", _) => {
                let limit: NonZeroU32 = self.integer("a number from 1")?;
                Lit::Int(LitInt::new(&format!("{limit}u32"), span))
            }
            ("global_rate_limit", _) => Lit::Str(LitStr::new(&self.rate()?, span)),
            ("unique", Some(Lit::Str(mode)))
                if ["until_started", "until_finished"].contains(&&*mode.value()) =>
            {
                Lit::Str(mode.clone())
            }
            ("unique_period", _) => Lit::Str(LitStr::new(&self.seconds()?.as_secs_f64().to_string(), span)),
            ("unique", _) => {
                let expected = "no value, \"until_started\" or \"until_finished\"";
                Lit::Bool(LitBool::new(self.flag().map_err(|_| self.wrong(expected))?, span))
            }
            _ => Lit::Str(self.text()?),
        })
    }

    fn literal(&self) -> Option<&Lit> {
        match &self.value {
            Some(Expr::Lit(ExprLit { lit, .. })) => Some(lit),
            _ => None,
        }
    }

    fn flag(&self) -> syn::Result<bool> {
        match (&self.value, self.literal()) {
            (None, _) => Ok(true),
            (_, Some(Lit::Bool(flag))) => Ok(flag.value),
            _ => Err(self.wrong("`true`, `false` or no value")),
        }
    }

    fn seconds(&self) -> syn::Result<Duration> {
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
        if is_rate && ["", "s", "m", "h"].contains(&unit) {
            Ok(text)
        } else {
            Err(self.wrong("a rate, such as \"10/s\", \"10/m\" or \"10/h\""))
        }
    }

    fn integer<N: std::str::FromStr<Err: std::fmt::Display>>(&self, expected: &str) -> syn::Result<N> {
        match self.literal() {
            Some(Lit::Int(number)) => number.base10_parse().map_err(|_| self.wrong(expected)),
            _ => Err(self.wrong(expected)),
        }
    }

    fn text(&self) -> syn::Result<LitStr> {
        match self.literal() {
            Some(Lit::Str(text)) if !text.value().is_empty() => Ok(text.clone()),
            _ => Err(self.wrong("a string literal")),
        }
    }

    fn function(&self) -> syn::Result<Expr> {
        match &self.value {
            Some(function @ (Expr::Path(_) | Expr::Closure(_))) => Ok(function.clone()),
            _ => Err(self.wrong("a function or closure from a reference to the error to `bool`")),
        }
    }

    fn types(&self) -> syn::Result<Vec<ExprPath>> {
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

    fn wrong(&self, expected: &str) -> Error {
        let message = format!("`{}` takes {expected}", self.name);
        match &self.value {
            Some(value) => Error::new_spanned(value, message),
            None => Error::new(self.name.span(), message),
        }
    }

    fn unknown(&self) -> Error {
        let known: Vec<_> = ["name", "bind", "every", "cron", "timezone", "autoretry_for", "retry_if"]
            .into_iter()
            .chain(FIELDS.iter().map(|(name, _)| *name))
            .chain(LIMITS[..3].as_flattened().iter().copied())
            .chain(["unique_period", "resumable"])
            .collect();
        let message = format!("unknown option `{}`; the options are {}", self.name, known.join(", "));
        Error::new(self.name.span(), message)
    }
}

fn duration(time: Duration) -> TokenStream {
    let (seconds, nanoseconds) = (time.as_secs(), time.subsec_nanos());
    quote!(::core::time::Duration::new(#seconds, #nanoseconds))
}
