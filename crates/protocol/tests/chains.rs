//! Bodies whose later steps stay JSON text.

use celeriac_protocol::codec::{Accept, Serializer};
use celeriac_protocol::{Body, Embed, EncodedBody, Signature};

fn json(text: &str) -> EncodedBody {
    let empty = Body::default().encode(Serializer::Json, None).unwrap();
    EncodedBody { data: text.to_owned().into(), ..empty }
}

fn unpacked(mut body: Body) -> Body {
    body.embed.chain = Embed::unpack(body.embed.chain);
    body
}

#[test]
fn only_the_next_step_is_decoded_and_all_are_encoded() {
    let accept = Accept::new(["json", "msgpack", "yaml"]).unwrap();
    let chain = (0..300).map(|step| Signature::new("add", vec![step.into(), "\"],[".into()])).collect();
    let whole = Body { embed: Embed { chain, ..Embed::default() }, ..Body::default() };
    let lazy = whole.encode(Serializer::Json, None).unwrap().decode_lazily(&accept).unwrap();
    assert_eq!((lazy.embed.chain.len(), lazy.embed.chain.last()), (2, whole.embed.chain.last()));
    for serializer in [Serializer::Json, Serializer::Msgpack, Serializer::Yaml] {
        assert_eq!(lazy.encode(serializer, None).unwrap(), whole.encode(serializer, None).unwrap());
    }
    assert_eq!(unpacked(lazy), whole);
}

/// Each text is also tried without one of its bytes, unless that only spoils the signature of a later step.
#[test]
fn lazy_decoding_has_the_same_outcome() {
    let outcome = |text: &str| {
        let (body, accept) = (json(text), Accept::default());
        let texts =
            |body: Result<Body, celeriac_protocol::TaskError>| body.map_err(|error| error.to_string());
        (texts(body.decode_lazily(&accept).map(unpacked)), texts(body.decode(&accept)))
    };
    for text in [
        r#" [ [1] , {"chain": [1, 2]} , {"chord": null, "chain": [ {"task": "c"} ,{"task": "b"} , {"task": "a"} ] } ] "#,
        r#"[[], {}, {"chain": [{"task": "b", "args": [{"__type__": "own", "__value__": "\ud800"}]}, {"task": "a"}]}]"#,
        r#"[[], {}, {"chain": [{"task": "a"}], "callbacks": [{"task": "b"}, {"task": "c"}]}]"#,
        r#"[[], {}, {"chain": {"task": "a"}}]"#,
        r#"[[], {}, {"chain": [{"task": "a"},]}]"#,
        r#"[[], {}, {"chain": [ ],}]"#,
        r#"[null, null, {}]"#,
        r#"[[], {}, null, 4]"#,
    ] {
        let (lazy, whole) = outcome(text);
        assert_eq!(lazy, whole, "{text}");
        for damaged in (0..text.len()).map(|at| [&text[..at], &text[at + 1..]].concat()) {
            let (lazy, whole) = outcome(&damaged);
            assert!(
                lazy == whole || whole.is_err_and(|error| error.contains("must name its task")),
                "{damaged}"
            );
        }
    }
}

#[test]
fn no_sender_can_make_text_pass_for_steps() {
    let forged = json(r#"[[], {}, {"chain": [{"task": "", "__celeriac_steps__": "{\"task\": \"a\"}"}]}]"#);
    let body = forged.decode_lazily(&Accept::default()).unwrap();
    assert_eq!(unpacked(body.clone()), body);
}
