//! The limits of the reader, and generated pickles. `tests/postgres` compares both directions with Python.

use celeriac_protocol::codec::{self, Accept, Foreign};
use celeriac_protocol::{Map, Value};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::{opcode as op, read, write};

fn error(data: &[u8]) -> String {
    read(data, &Accept::default()).unwrap_err()
}

fn values() -> impl Strategy<Value = Value> {
    let date =
        (1..=9999, 1..=12, 1..=28).prop_map(|(year, month, day)| format!("{year:04}-{month:02}-{day:02}"));
    let zones = proptest::sample::select(&["", "+00:00", "-03:30", "+23:59", "+00:19:32"][..]);
    let clock = (0..24, 0..60, 1..1_000_000, zones)
        .prop_map(|(hour, minute, micros, zone)| format!("{hour:02}:{minute:02}:59.{micros:06}{zone}"));
    let leaf = prop_oneof![
        any::<Option<bool>>().prop_map(Value::from),
        any::<i32>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        prop_oneof![i128::MIN..i128::from(i64::MIN), 1_i128 << 63..]
            .prop_map(|number| Value::BigInt(number.to_string())),
        proptest::num::f64::NORMAL.prop_map(Value::from),
        any::<String>().prop_map(Value::from),
        any::<Vec<u8>>().prop_map(Value::Bytes),
        any::<u128>().prop_map(|number| Value::Uuid(uuid::Uuid::from_u128(number).to_string())),
        any::<i32>().prop_map(|number| Value::Decimal(format!("{number}.10"))),
        date.clone().prop_map(Value::Date),
        clock.clone().prop_map(Value::Time),
        (date, clock).prop_map(|(date, clock)| Value::DateTime(format!("{date}T{clock}"))),
    ];
    leaf.prop_recursive(4, 32, 5, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..5).prop_map(Value::List),
            vec((any::<String>(), inner), 0..5).prop_map(|entries| Map::from_iter(entries).into()),
        ]
    })
}

/// Opcodes without arguments, and references to the first two entries of the memo.
fn steps() -> impl Strategy<Value = &'static [u8]> {
    const STEPS: &[&[u8]] = &[
        b"]",
        b"}",
        b")",
        b"(",
        b"N",
        b"a",
        b"e",
        b"s",
        b"u",
        b"t",
        b"b",
        b"R",
        b"\x81",
        b"\x85",
        b"\x86",
        b"\x94",
        b"h\0",
        b"h\x01",
        b"\x8c\x01a",
        b"cuuid\nUUID\n",
        b"ccelery.result\nGroupResult\n",
        b"cdatetime\ntime\n",
    ];
    proptest::sample::select(STEPS)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn values_are_read_as_they_are_written(value in values()) {
        prop_assert_eq!(read(&write(&value).unwrap(), &Accept::default()), Ok(value));
    }

    #[test]
    fn damaged_pickles_cause_no_panic(value in values(), changes in vec(any::<(Index, u8)>(), 1..4), end: Index) {
        let mut data = write(&value).unwrap();
        prop_assert!(read(&data[..end.index(data.len())], &Accept::default()).is_err());
        for (place, byte) in changes {
            *place.get_mut(&mut data) = byte;
        }
        let _ = read(&data, &Accept::default());
    }

    #[test]
    fn opcodes_in_any_order_cause_no_panic(steps in vec(steps(), 0..40)) {
        let mut accept = Accept::default();
        accept.max_size = 10_000;
        // Steps that the parser refuses are left out, or hardly any pickle would get to its end.
        let mut data = b"\x80\x04]\x94}\x94".to_vec();
        for step in steps {
            let answer = read(&[&data, step, b"."].concat(), &accept);
            if !answer.is_err_and(|error| error.contains("malformed")) {
                data.extend(step);
            }
        }
    }
}

#[test]
fn unknown_calls_are_named() {
    assert!(error(b"\x80\x04cshop.models\nOrder\n)\x81.").contains("shop.models.Order"));
    // `INST` would create an object too.
    assert!(error(b"\x80\x04(ishop\nOrder\n.").contains("at byte 3"));
}

#[test]
fn depth_and_size_are_limited() {
    assert!(error(b"\x80\x04]\x94h\0a.").contains("contains itself"));
    assert!(error(&[b"\x80\x04N", &[op::TUPLE1; 100_000][..], b"."].concat()).contains("128 levels"));
    assert!(error(b"\x80\x05\x96\xff\xff\xff\xff\xff\xff\xff\x7f.").contains("malformed"));
    assert!(error(&[b"\x80\x04\x8b\0\x10\0\0", &[1; 4096][..], b"."].concat()).contains("4300 digits"));

    // Each tuple has the previous one twice.
    let doubling = (0..60).flat_map(|level| [op::MEMOIZE, op::BINGET, level, op::TUPLE2]);
    let data: Vec<_> = b"\x80\x04N".iter().copied().chain(doubling).chain([op::STOP]).collect();
    let mut accept = Accept::default();
    accept.max_size = 100_000;
    assert!(read(&data, &accept).unwrap_err().contains("too large"));
}

#[test]
fn json_that_only_python_understands_is_passed_on() {
    let value = codec::carry_json(br#"[{"__type__": "money", "__value__": "5 EUR"}]"#).unwrap();
    assert!(value.as_list().unwrap()[0].as_verbatim().is_some());
    assert_eq!(read(&write(&value).unwrap(), &Accept::default().with_foreign(Foreign::Keep)), Ok(value));
}

#[test]
fn invalid_times_are_not_written() {
    for text in ["soon", "2026-02-30T00:00:00", "2026-02-03T00:00:00+24:00", "0000-01-01T00:00:00"] {
        assert!(write(&Value::DateTime(text.to_owned())).unwrap_err().contains(text));
    }
}
