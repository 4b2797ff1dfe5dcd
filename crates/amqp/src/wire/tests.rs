use celeriac_protocol::{Map, Message, Properties, Value};

use super::content::{header, read_header};
use super::frame::{Frame, HEADER};

fn message() -> Message {
    let items = vec![
        Value::Null,
        true.into(),
        (-7).into(),
        i64::MIN.into(),
        0.5.into(),
        "é".into(),
        Value::Bytes(vec![255]),
    ];
    let headers = Map::from_iter([("nested", Value::from(Map::from_iter([("items", Value::List(items))])))]);
    let properties = Properties {
        content_type: Some("a".into()),
        priority: Some(3),
        timestamp: Some(9),
        app_id: Some("b".into()),
        ..Properties::default()
    };
    Message { headers, properties, ..Message::default() }
}

#[test]
fn a_frame_is_read_once_all_of_it_has_arrived() {
    let mut bytes = Vec::new();
    Frame { kind: HEADER, channel: 7, payload: &header(&message()).unwrap() }.write(&mut bytes);
    assert!((0..bytes.len()).all(|end| Frame::read(&bytes[..end]).unwrap().is_none()));
    assert_eq!(read_header(Frame::read(&bytes).unwrap().unwrap().payload), Some((0, message())));
    assert!(Frame::read(b"HTTP/1.1 400").is_err());
}

#[test]
fn whatever_is_read_of_a_damaged_header_can_be_sent_again() {
    let whole = header(&message()).unwrap();
    for (at, byte) in (0..whole.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
        let mut damaged = whole.clone();
        damaged[at] = byte;
        assert!(header(&read_header(&damaged).unwrap().1).is_ok(), "{at}: {byte}");
    }
}
