//! Finds the argument of a parameter, whether the call has it by position or by name.

use std::collections::BTreeMap;

use celeriac_protocol::{Map, Value};

use super::text;

/// The parameters of a task's function.
#[derive(Debug, Clone, Default)]
pub struct Parameters {
    /// Those with names, in their order.
    pub named: Vec<Parameter>,
    /// How many of the first can be given by position.
    pub positional: usize,
    /// Whether it takes further positional arguments.
    pub has_args: bool,
    /// Whether it takes further keyword arguments.
    pub has_kwargs: bool,
}

/// A parameter with a name.
#[derive(Debug, Clone)]
pub struct Parameter {
    /// The name.
    pub name: String,
    /// Its default, if it has one that is a plain value.
    pub default: Option<Value>,
}

/// The arguments of a call.
pub(super) struct Arguments<'a> {
    pub parameters: &'a Parameters,
    pub args: &'a [Value],
    pub kwargs: &'a Map,
}

impl Arguments<'_> {
    pub(super) fn by_name(&self, name: &str) -> Option<&Value> {
        let Parameters { named, positional, .. } = self.parameters;
        let place = named.iter().position(|parameter| parameter.name == name);
        let by_position = place.filter(|place| place < positional).and_then(|place| self.args.get(place));
        by_position.or_else(|| self.kwargs.get(name)).or_else(|| named[place?].default.as_ref())
    }

    pub(super) fn by_position(&self, place: usize) -> Option<&Value> {
        let parameter = self.parameters.named.get(place).filter(|_| place < self.parameters.positional);
        self.args.get(place).or_else(|| self.by_name(&parameter?.name))
    }

    /// A text that is equal for two calls exactly if they mean the same.
    pub(super) fn text(&self) -> String {
        let Parameters { named, positional, .. } = self.parameters;
        let mut all: BTreeMap<_, _> = self.kwargs.iter().collect();
        all.extend(named.iter().filter_map(|one| Some((one.name.as_str(), self.by_name(&one.name)?))));
        // A parameter that is positional only may have the name of a further keyword argument.
        let shadowed = named.iter().take(self.args.len().min(*positional));
        let shadowed = shadowed.filter_map(|one| Some((one.name.as_str(), self.kwargs.get(&one.name)?)));
        let by_name = all
            .into_iter()
            .chain(shadowed)
            .map(|(name, value)| format!("{}={}", text::quoted(name), text::exact(value)));
        self.args.iter().skip(*positional).map(text::exact).chain(by_name).collect::<Vec<_>>().join(", ")
    }
}
