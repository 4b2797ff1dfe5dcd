//! Workflows as data: the examples of Celery's canvas guide, and random ones.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::model::End;

/// A workflow, and the arguments that it is started with.
#[derive(Debug, Serialize)]
pub struct Case {
    pub workflow: Node,
    pub args: Vec<Json>,
}

/// A workflow or a part of one. Every task is a call of `step`, which gets its node to know what to do.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Node {
    pub kind: Kind,
    /// The steps of a chain, the members of a group, the header and body of a chord, or a replacement.
    pub children: Vec<Node>,
    pub args: Vec<Json>,
    pub immutable: bool,
    /// How often the task asks for a retry before it does its work.
    pub retries: u32,
    pub link: Option<Box<Node>>,
    pub on_error: Option<Box<Node>>,
    /// The position of its case, and its own number there. Tasks record both when they run.
    pub case: usize,
    pub tag: u32,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Chain,
    Group,
    Chord,
    /// Adds all numbers in its arguments.
    Sum,
    Product,
    /// Returns a number that depends on the order and nesting of its arguments.
    #[default]
    Digest,
    Fail,
    Replace,
    /// An error callback. Its argument is a random id, and is not recorded.
    Report,
}

impl Case {
    pub fn new(position: usize, mut workflow: Node, args: Vec<Json>) -> Self {
        workflow.number(position, &mut 0);
        Case { workflow, args }
    }
}

impl Node {
    fn task(kind: Kind, args: &[u64]) -> Self {
        Node { kind, args: args.iter().map(|&arg| arg.into()).collect(), ..Node::default() }
    }

    fn of(kind: Kind, children: impl IntoIterator<Item = Node>) -> Self {
        Node { kind, children: children.into_iter().collect(), ..Node::default() }
    }

    /// Whether this holds for the node or one inside it.
    pub fn any(&self, holds: &impl Fn(&Node) -> bool) -> bool {
        holds(self) || self.children.iter().any(|child| child.any(holds))
    }

    fn immutable(self) -> Self {
        Node { immutable: true, ..self }
    }

    fn link(self, callback: Node) -> Self {
        Node { link: Some(callback.into()), ..self }
    }

    fn reported(self) -> Self {
        Node { on_error: Some(Node::task(Kind::Report, &[]).into()), ..self }
    }

    fn number(&mut self, case: usize, last: &mut u32) {
        *last += 1;
        (self.case, self.tag) = (case, *last);
        let callbacks = self.link.as_deref_mut().into_iter().chain(self.on_error.as_deref_mut());
        self.children.iter_mut().chain(callbacks).for_each(|node| node.number(case, last));
    }
}

/// A short form for the messages of failed tests, such as `chain1(sum2, fail3 !4)`.
impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", format!("{:?}", self.kind).to_lowercase(), self.tag)?;
        if !self.children.is_empty() {
            write!(f, "({})", self.children.iter().map(Node::to_string).collect::<Vec<_>>().join(", "))?;
        }
        write!(f, "{}", if self.immutable { ".si" } else { "" })?;
        (0..self.retries).try_for_each(|_| write!(f, "+"))?;
        self.link.iter().try_for_each(|callback| write!(f, " ->{}", callback.tag))?;
        self.on_error.iter().try_for_each(|callback| write!(f, " !{}", callback.tag))
    }
}

/// The examples of `docs/userguide/canvas.rst`, with the ends that it promises. Those for `replace` follow the
/// documentation of `Task.replace`.
pub fn guide() -> (Vec<Case>, Vec<End>) {
    let (add, mul) = (|args| Node::task(Kind::Sum, args), |args| Node::task(Kind::Product, args));
    let fail = || Node::task(Kind::Fail, &[]);
    let chain = |steps: &[Node]| Node::of(Kind::Chain, steps.to_vec());
    let group = |members: &[Node]| Node::of(Kind::Group, members.to_vec());
    let chord = |header, body| Node::of(Kind::Chord, [header, body]);
    let replace = |with| Node::of(Kind::Replace, [with]);
    let doubles = |count, immutable| {
        Node::of(Kind::Group, (0..count).map(|i| Node { immutable, ..Node::task(Kind::Sum, &[i, i]) }))
    };
    let (value, failure) =
        (|value: u64| End::Value(value.into()), |kind: &str| End::Failure(kind.to_owned()));
    let evens = || End::Value(json!([0, 2, 4, 6, 8, 10, 12, 14, 16, 18]));
    let broken = || group(&[add(&[4, 4]), fail(), add(&[8, 8])]);
    let examples = [
        // Partials, which get further arguments when they are started.
        (add(&[2, 2]), None, value(4)),
        (add(&[2]), Some(4), value(6)),
        (chain(&[add(&[4]), mul(&[8])]), Some(16), value(160)),
        (group(&[add(&[1]), mul(&[2])]), Some(5), End::Value(json!([6, 10]))),
        (chain(&[add(&[1]), group(&[add(&[1]), mul(&[2])])]), Some(4), End::Value(json!([6, 10]))),
        // Immutable signatures.
        (add(&[2, 2]).link(add(&[]).immutable()), None, value(4)),
        (chain(&[&[2, 2], &[4, 4], &[8, 8]].map(|args| add(args).immutable())), None, value(16)),
        (chord(doubles(3, false), add(&[7]).immutable()), None, value(7)),
        (chain(&[add(&[4, 4]), doubles(10, true)]), None, evens()),
        // Callbacks.
        (add(&[2, 2]).link(add(&[8])), None, value(4)),
        (add(&[2, 2]).link(mul(&[16]).link(add(&[1]))), None, value(4)),
        // Chains.
        (chain(&[add(&[2, 2]), add(&[4]), add(&[8])]), None, value(16)),
        (chain(&[add(&[4, 4]), mul(&[8]), mul(&[10])]), None, value(640)),
        (chain(&[add(&[4, 16]), mul(&[2]), chain(&[add(&[4]), mul(&[8])])]), None, value(352)),
        // Groups.
        (group(&[add(&[2, 2]), add(&[4, 4])]), None, End::Value(json!([4, 8]))),
        (doubles(10, false), None, evens()),
        // Chords.
        (chord(doubles(10, false), add(&[])), None, value(90)),
        (chord(doubles(100, false), add(&[])), None, value(9900)),
        (chain(&[doubles(10, false), add(&[])]), None, value(90)),
        (chain(&[add(&[2, 2]), group(&[add(&[1]), add(&[2])]), add(&[1])]), None, value(12)),
        (chord(broken(), add(&[])), None, failure("ChordError")),
        // Error callbacks.
        (add(&[2, 2]).reported(), None, value(4)),
        (fail().reported(), None, failure("ValueError")),
        (chain(&[add(&[2, 2]), fail(), add(&[1])]).reported(), None, failure("ValueError")),
        (group(&[fail(), fail()]).reported(), None, failure("ValueError")),
        (chain(&[broken(), add(&[]).reported()]), None, failure("ChordError")),
        // Replacements.
        (replace(add(&[2, 2])).link(add(&[1])), None, value(4)),
        (chain(&[replace(chain(&[add(&[2, 2]), mul(&[3])])), add(&[1])]), None, value(13)),
        (replace(doubles(10, false)), None, evens()),
        (chord(group(&[replace(chord(doubles(10, false), add(&[]))), add(&[1])]), add(&[])), None, value(91)),
        (replace(fail()).reported(), None, failure("ValueError")),
    ];
    let case = |(position, (workflow, arg, end)): (usize, (Node, Option<u64>, End))| {
        (Case::new(position, workflow, arg.into_iter().map(Json::from).collect()), end)
    };
    examples.into_iter().enumerate().map(case).unzip()
}

/// Workflows whose chains, groups, chords and replacements are nested up to four deep.
pub fn random(seed: u64, count: usize) -> Vec<Case> {
    let mut dice = Dice(seed);
    (0..count).map(|position| Case::new(position, dice.compound(4), Vec::new())).collect()
}

/// A splitmix generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        (mixed ^ (mixed >> 27)) % bound
    }

    fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    fn node(&mut self, depth: u32) -> Node {
        if depth > 0 && self.percent(28) { self.compound(depth) } else { self.task(depth) }
    }

    fn compound(&mut self, depth: u32) -> Node {
        let node = match self.below(10) {
            0..5 => Node::of(Kind::Chain, (0..2 + self.below(2)).map(|_| self.node(depth - 1))),
            5..7 => self.group(depth),
            _ => Node::of(Kind::Chord, [self.group(depth), self.node(depth - 1)]),
        };
        if self.percent(20) { node.reported() } else { node }
    }

    fn group(&mut self, depth: u32) -> Node {
        let size = if self.percent(6) { 1 } else { 2 + u64::from(self.percent(30)) };
        Node::of(Kind::Group, (0..size).map(|_| self.node(depth - 1)))
    }

    fn task(&mut self, depth: u32) -> Node {
        let mut task = match self.below(100) {
            0..6 => Node::task(Kind::Fail, &[]),
            6..13 if depth > 0 => Node::of(Kind::Replace, [self.node(depth - 1)]),
            _ => Node::task(Kind::Digest, &[self.below(1000)]),
        };
        task.immutable = self.percent(12);
        // Three are one more than a task may have.
        task.retries = if self.percent(8) { [1, 1, 1, 2, 2, 3][self.below(6) as usize] } else { 0 };
        let task = if self.percent(5) { task.link(Node::task(Kind::Digest, &[])) } else { task };
        if self.percent(15) { task.reported() } else { task }
    }
}
