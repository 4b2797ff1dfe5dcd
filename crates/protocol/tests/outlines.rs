//! The parts of a large body have the values that decoding all of it gives.

use celeriac_protocol::codec::{self, DecodeError, Foreign, Serializer};
use celeriac_protocol::outline::{Outline, Part, SMALL};
use celeriac_protocol::{EncodedBody, Map, Message, TaskMessage, Value, repr};
use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};

use crate::round_trips::SERIALIZERS;
use crate::values::{any_value, same};
use crate::vectors::accept;

fn runner() -> TestRunner {
    TestRunner::new(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(5), ..ProptestConfig::default() })
}

fn filler() -> Value {
    "x".repeat(SMALL).into()
}

fn body(serializer: Serializer, data: impl Into<bytes::Bytes>) -> EncodedBody {
    EncodedBody { data: data.into(), ..codec::encode(&Value::Null, serializer, None).unwrap() }
}

fn assembled(part: Part<'_>) -> Result<Value, DecodeError> {
    if let Some(items) = part.items() {
        items.map(assembled).collect::<Result<_, _>>().map(Value::List)
    } else if let Some(entries) = part.entries() {
        entries
            .map(|(key, item)| Ok((key.into_owned(), assembled(item)?)))
            .collect::<Result<_, _>>()
            .map(Value::Map)
    } else {
        let value = part.value()?.into_owned();
        assert_eq!(part.text().as_deref(), value.as_str());
        Ok(value)
    }
}

/// Returns whether the body is valid.
fn compare(body: &EncodedBody) -> bool {
    let parts = Outline::new(body, &accept()).and_then(|outline| assembled(outline.root()));
    let whole = codec::decode(body, &accept().with_foreign(Foreign::Keep));
    assert_eq!(parts.is_ok(), whole.is_ok());
    parts.is_ok_and(|parts| {
        assert!(same(&parts, &whole.unwrap()));
        true
    })
}

#[test]
fn generated_and_damaged_bodies_agree() {
    for serializer in SERIALIZERS {
        let inputs = (any_value(serializer), any::<prop::sample::Index>(), any::<u8>());
        let outcome = runner().run(&inputs, |(value, at, byte)| {
            let valid = codec::encode(&vec![value, filler()].into(), serializer, None).unwrap();
            assert!(compare(&valid));
            let mut data = valid.data.to_vec();
            data[at.index(valid.data.len() - SMALL)] = byte;
            compare(&body(serializer, data));
            Ok(())
        });
        outcome.unwrap();
    }
}

#[test]
fn unusual_bodies_agree() {
    let deep = "[".repeat(200) + &"]".repeat(200);
    for (serializer, text) in [
        (Serializer::Json, r#"{"\ud800": {"\ud800": 1}, "a" : 1 , "a": [ ], "b": "\ud800"}"#),
        (
            Serializer::Json,
            r#"{"__type__": "own", "__value__": [1]}, {"__type__": 1, "__value__": 2, "c": 3}"#,
        ),
        (Serializer::Json, &deep),
        (Serializer::Yaml, "&a [1, &b x, {1: *b}], *a, *b"),
        (Serializer::Yaml, "&a {x: 1}, {<<: *a, y: 2}"),
        (Serializer::Yaml, "{__type__: bytes, __value__: a}"),
    ] {
        assert!(compare(&body(serializer, format!(" [{text}, \"{}\"]\n", "x".repeat(SMALL)))), "{text}");
    }
}

#[test]
fn aliases_cannot_exhaust_the_memory() {
    let levels = (1..40).map(|level| format!("- &a{level} [*a{0}, *a{0}]\n", level - 1));
    let text = format!("- &a0 [{}]\n{}", "x".repeat(SMALL), levels.collect::<String>());
    let error = Outline::new(&body(Serializer::Yaml, text), &accept().for_tasks()).unwrap_err();
    assert_eq!(error, DecodeError::TooLarge { limit: 64 << 20 });
}

#[test]
fn protocol_1_keeps_large_arguments() {
    for serializer in SERIALIZERS {
        let outcome = runner().run(&any_value(serializer), |value| {
            let args =
                vec![value.clone(), vec![Value::Int(1); 1100].into(), vec![filler(), value.clone()].into()];
            let kwargs = Map::from_iter([("a", value), ("b", vec![filler(), Value::Null].into())]);
            let call = [
                ("task", "t".into()),
                ("id", "1".into()),
                ("args", args.clone().into()),
                ("kwargs", kwargs.clone().into()),
            ];
            let old = codec::encode(&Map::from_iter(call).into(), serializer, None).unwrap();
            let task = TaskMessage::decode(Message::transient(Map::new(), old), &accept()).unwrap();
            assert_eq!(task.headers.argsrepr, Some(repr::args(&args)));
            assert_eq!(task.headers.kwargsrepr, Some(repr::kwargs(&kwargs)));
            let new = task.body.decode(&accept()).unwrap();
            assert!(same(&new.args.into(), &args.into()) && same(&new.kwargs.into(), &kwargs.into()));
            Ok(())
        });
        outcome.unwrap();
    }
}

#[test]
fn protocol_1_keeps_msgpack_that_only_python_reads() {
    let args = [&[0x91; 300][..], b"\x93\xd5\x01ab\xc7\x03\x01abc\xc8\x00\x01\x01a"].concat();
    let old = body(Serializer::Msgpack, [b"\x83\xa4args", &args[..], b"\xa4task\xa1t\xa2id\xa11"].concat());
    let task = TaskMessage::decode(Message::transient(Map::new(), old), &accept()).unwrap();
    assert!(task.body.data.starts_with(&[b"\x93", &args[..], b"\x80"].concat()));
}
