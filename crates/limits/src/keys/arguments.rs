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
        let index = named.iter().position(|parameter| parameter.name == name);
        let by_position = index.filter(|index| index < positional).and_then(|index| self.args.at(index));
        let given = by_position.or_else(|| self.kwargs.get(name).copied());
        given.or_else(|| named[index?].default.as_ref().map(Part::from))
    }

    pub(super) fn by_position(&self, index: usize) -> Option<Part<'a>> {
        let parameter = self.parameters.named.get(index).filter(|_| index < self.parameters.positional);
        self.args.at(index).or_else(|| self.by_name(&parameter?.name))
    }

    /// A hash of all arguments, the default unique key. It is the same whether a value comes by position, by name or as
    /// a default: named parameters are hashed by name, after the values that go to `*args`.
    pub(super) fn hash(&self) -> Result<String, String> {
        let Parameters { named, positional, .. } = self.parameters;
        let mut all = self.kwargs.clone();
        all.extend(named.iter().filter_map(|one| Some((Cow::from(&one.name), self.by_name(&one.name)?))));
        let mut args = self.args.items().into_iter().flatten();
        // In `f(a, /, **kwargs)`, the call `f(1, a=2)` has two values named `a`. `all` has the first, and `shadowed`
        // gets the second. Counting also consumes the named positional arguments, which leaves `*args` in `args`.
        let shadowed = named.iter().take(args.by_ref().take(*positional).count());
        let shadowed = shadowed.filter_map(|one| Some((Cow::from(&one.name), *self.kwargs.get(&*one.name)?)));
        let by_name = all.into_iter().chain(shadowed).map(|(name, value)| (Some(name), value));
        let mut key = Key::default();
        key.list(args.map(|value| (None, value)).chain(by_name), "=")?;
        Ok(key.hash())
    }
}
