//! Finds the argument of a parameter, whether the call has it by position or by name.

use std::borrow::Cow;
use std::collections::BTreeMap;

use celeriac_protocol::Value;
use celeriac_protocol::outline::Part;

use super::text::Key;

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
    pub name: String,
    /// Its default, if it has one that is a plain value.
    pub default: Option<Value>,
}

/// The arguments of a call.
pub(super) struct Arguments<'a> {
    pub parameters: &'a Parameters,
    pub args: Part<'a>,
    pub kwargs: BTreeMap<Cow<'a, str>, Part<'a>>,
}

impl<'a> Arguments<'a> {
    pub(super) fn by_name(&self, name: &str) -> Option<Part<'a>> {
        let Parameters { named, positional, .. } = self.parameters;
        let place = named.iter().position(|parameter| parameter.name == name);
        let by_position = place.filter(|place| place < positional).and_then(|place| self.args.at(place));
        let given = by_position.or_else(|| self.kwargs.get(name).copied());
        given.or_else(|| named[place?].default.as_ref().map(Part::from))
    }

    pub(super) fn by_position(&self, place: usize) -> Option<Part<'a>> {
        let parameter = self.parameters.named.get(place).filter(|_| place < self.parameters.positional);
        self.args.at(place).or_else(|| self.by_name(&parameter?.name))
    }

    /// A hash that is equal for two calls exactly if they mean the same.
    pub(super) fn hash(&self) -> Result<String, String> {
        let Parameters { named, positional, .. } = self.parameters;
        let mut all = self.kwargs.clone();
        all.extend(named.iter().filter_map(|one| Some((Cow::from(&one.name), self.by_name(&one.name)?))));
        let mut args = self.args.items().into_iter().flatten();
        // A parameter that is positional only may have the name of a further keyword argument.
        let shadowed = named.iter().take(args.by_ref().take(*positional).count());
        let shadowed = shadowed.filter_map(|one| Some((Cow::from(&one.name), *self.kwargs.get(&*one.name)?)));
        let by_name = all.into_iter().chain(shadowed).map(|(name, value)| (Some(name), value));
        let mut key = Key::default();
        key.list(args.map(|value| (None, value)).chain(by_name), "=")?;
        Ok(key.hash())
    }
}
