use celeriac_protocol::EncodedBody;
use celeriac_protocol::codec::{Accept, carry_json};
use celeriac_protocol::outline::{Outline, SMALL};

use super::*;

/// The limits of `sync(account, order=None, *, region="eu")`.
fn limits(options: &str) -> Result<Limits, String> {
    let parameter = |name: &str, default| Parameter { name: name.to_owned(), default };
    let named = vec![
        parameter("account", None),
        parameter("order", Some(Value::Null)),
        parameter("region", Some("eu".into())),
    ];
    let parameters = Parameters { named, positional: 2, ..Parameters::default() };
    let values = json(options).as_map().unwrap().clone();
    Limits::new("sync", Options { values, parameters }, None).map(Option::unwrap)
}

fn json(text: &str) -> Value {
    carry_json(text.as_bytes()).unwrap()
}

fn keys(limits: &Limits, args: &str, kwargs: &str) -> Result<Keys, String> {
    let keys = limits.keys("celery", json(args).as_list().unwrap(), json(kwargs).as_map().unwrap());
    // A large body stays encoded, and must have the same keys.
    let data = format!("[{args}, {kwargs}, {} null]", " ".repeat(SMALL)).into();
    let body = EncodedBody { content_type: "application/json".to_owned(), data, ..EncodedBody::default() };
    let body = Outline::new(&body, &Accept::default()).unwrap();
    let [args, kwargs, _] = body.task().unwrap();
    assert_eq!(limits.keys_of_parts("celery", args, kwargs), keys);
    keys
}

fn with_key(template: &str) -> Result<Limits, String> {
    limits(&format!(r#"{{"concurrency_limit": 1, "concurrency_key": {}}}"#, text::quoted(template)))
}

#[test]
fn fields_are_filled_as_python_fills_them() {
    for (template, args, kwargs, key) in [
        ("crm:{account}", "[7]", "{}", "crm:7"),
        ("crm:{account}", "[]", r#"{"account": "7"}"#, "crm:7"),
        ("{0}/{1}/{region}", "[]", r#"{"account": 1.5}"#, "1.5/None/eu"),
        ("{{{account}}}", "[true]", "{}", "{True}"),
        ("{order[lines][1]}", r#"[0, {"lines": ["a", "ü"]}]"#, "{}", "ü"),
        ("{account}", r#"[{"__celeriac_object__": ["Color", "00", "red"]}]"#, "{}", "red"),
        ("{account}", r#"[{"b": 1, "a": [null]}]"#, "{}", r#"{"a": [None], "b": 1}"#),
    ] {
        let lane = keys(&with_key(template).unwrap(), args, kwargs).unwrap().lane;
        assert_eq!(lane, format!("concurrency:{key}"), "{template}");
    }
    let uuid = [Value::Uuid("6BA7B8109DAD11D180B400C04FD430C8".to_owned())];
    let lane = with_key("{account}").unwrap().keys("celery", &uuid, &Map::new()).unwrap().lane;
    assert_eq!(lane, "concurrency:6ba7b810-9dad-11d1-80b4-00c04fd430c8");
}

/// Workers of different releases share keys.
#[test]
fn hashes_are_those_of_a_fixed_text() {
    let hash = |text: &str| format!("{:032x}", xxhash_rust::xxh3::xxh3_128(text.as_bytes()));
    let long = "ü".repeat(2000);
    let args = format!(
        r#"["{long}", {{"b": [1.0, "\n"], "a": {{"__type__": "bytes", "__value__": "x"}}}}, null, true]"#
    );
    let text = format!(
        r#"None, True, "account"="{long}", "order"={{"a": b"x", "b": [1.0, "\n"]}}, "region"="eu", "order"=1"#
    );
    let unique = keys(&limits(r#"{"unique": true}"#).unwrap(), &args, r#"{"order": 1}"#).unwrap().unique;
    assert_eq!(unique, format!("unique:sync:{}", hash(&text)));
    let lane = keys(&with_key("{account}").unwrap(), &args, "{}").unwrap().lane;
    assert_eq!(lane, format!("concurrency:{}…{}", "ü".repeat(40), hash(&long)));
}

#[test]
fn invalid_options_are_named() {
    for (template, reason) in [
        ("{acount}", "the task has no parameter acount; it has (account, order, region)"),
        ("{2}", "no parameter 2"),
        ("{account", "a { has no partner"),
        ("account}", "a } has no partner"),
        ("{}", "is not of the form"),
        ("{account.id}", "is not of the form"),
        ("{account!r}", "is not of the form"),
        ("{order[]}", "is not of the form"),
        ("{order['id']}", "without quotes"),
    ] {
        let error = with_key(template).unwrap_err();
        assert!(error.starts_with("concurrency_key ") && error.contains(reason), "{error}");
    }
    for (options, error) in [
        (r#"{"concurrency_limit": 0}"#, "concurrency_limit: expected a whole number from 1, not 0"),
        (r#"{"unique": "yes"}"#, "unique: expected True, 'until_started' or 'until_finished', not 'yes'"),
        (
            r#"{"unique": true, "unique_key": {"__repr__": "<lambda>"}}"#,
            "unique_key: expected a template such as 'crm:{account}', not <lambda>",
        ),
    ] {
        assert_eq!(limits(options).unwrap_err(), error);
    }
}

#[test]
fn a_call_that_does_not_fit_gets_the_reason() {
    let object = format!(r#"[0, {{"{OBJECT}": ["Order", "00"]}}]"#);
    for (template, args, reason) in [
        ("{account}", "[]", "the call has no argument account"),
        ("{order[id]}", "[0, {}]", "a value of the type dict has no item id"),
        ("{order[id]}", "[0]", "a value of the type None has no item id"),
        ("{order}", &object, "an object of the type Order cannot be a part of a key"),
    ] {
        let error = keys(&with_key(template).unwrap(), args, "{}").unwrap_err();
        assert_eq!(error, format!("concurrency_key needs {template}, but {reason}"));
    }
}

#[test]
fn calls_have_the_same_unique_key_exactly_if_they_mean_the_same() {
    let limits = limits(r#"{"unique": true}"#).unwrap();
    let key = |(args, kwargs)| keys(&limits, args, kwargs).unwrap().unique;
    let same = [("[1]", "{}"), ("[1, null]", r#"{"region": "eu"}"#), ("[]", r#"{"account": 1}"#)].map(key);
    assert!(same.iter().all(|one| *one == same[0]));
    let different = [
        ("[1]", "{}"),
        (r#"["1"]"#, "{}"),
        ("[1.0]", "{}"),
        ("[true]", "{}"),
        ("[[1]]", "{}"),
        ("[1, 2]", "{}"),
        ("[1, null, 3]", "{}"),
        ("[1]", r#"{"account": 2}"#),
        ("[1]", r#"{"region": "us"}"#),
    ];
    assert_eq!(std::collections::BTreeSet::from(different.map(key)).len(), different.len());
}

#[test]
fn long_keys_are_short_and_still_differ() {
    let limits = with_key("{account}").unwrap();
    let lane = |end| keys(&limits, &format!(r#"["{}{end}"]"#, "ä".repeat(5_000)), "{}").unwrap().lane;
    assert!(lane('a').len() < 200 && lane('a') != lane('b'));
}

#[test]
fn any_template_is_refused_or_renders_the_same_twice() {
    let pieces =
        ["{", "}", "[", "]", "account", "order", "0", "ß", ":", "{{", "}}", "{account}", "{order[0]}"];
    let (mut seed, mut rendered) = (50_u64, 0);
    for _ in 0..20_000 {
        let mut random = |below: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) as usize % below
        };
        let template: String = (0..=random(5)).map(|_| pieces[random(pieces.len())]).collect();
        let Ok(limits) = with_key(&template) else { continue };
        let by_position = keys(&limits, "[1, [2]]", "{}");
        assert_eq!(by_position, keys(&limits, "[]", r#"{"order": [2], "account": 1}"#), "{template}");
        rendered += usize::from(by_position.is_ok());
    }
    assert!(rendered > 2_000, "{rendered}");
}

fn confined(task: &str, options: &str, app: &str, headers: &str) -> (String, Vec<String>) {
    let values =
        json(&format!(r#"{{"unique": true, "unique_key": "k" {options}}}"#)).as_map().unwrap().clone();
    let limits = Limits::new(task, Options { values, ..Options::default() }, None).unwrap().unwrap();
    let (mut keys, headers) = (keys(&limits, "[]", "{}").unwrap(), json(headers));
    let counted = limits.confine(&mut keys, app, &[headers.as_map().unwrap()]).unwrap();
    (keys.unique, counted.into_iter().map(str::to_owned).collect())
}

#[test]
fn a_unique_key_belongs_to_its_app_task_and_tenant() {
    let different = [
        confined("sync", "", "shop", "{}"),
        confined("backup", "", "shop", "{}"),
        confined("sync", "", "shop/staging", "{}"),
        confined("sync", "", "shop", r#"{"_schema_name": "a"}"#),
        confined("sync", "", "shop", r#"{"_schema_name": "b"}"#),
        confined("sync", "", "shop", r#"{"baggage": "sentry-trace_id=1, tenant=a"}"#),
        confined("sync", "", "shop", r#"{"headers": {"sentry-trace": "1", "tenant": "a"}}"#),
    ];
    let keys = std::collections::BTreeSet::from_iter(different.iter().map(|(key, _)| key));
    assert_eq!((keys.len(), &different[3].1[..]), (different.len(), &["_schema_name".to_owned()][..]));
    let varying = r#"{"traceparent": "1", "X-Request-ID": "2", "celeriac_deliveries": 3, "tenant": null,
        "x-death": [], "baggage": "sentry-trace_id=4", "headers": {"sentry-trace": "5", "x-datadog-trace-id": "6"}}"#;
    assert_eq!(confined("sync", "", "shop", varying), different[0]);
    // Workers of different releases share keys.
    let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(br#""shop""sync""_schema_name"="a""#));
    assert_eq!(different[3].0, format!("unique:k#{}", &hash[..16]));
}

#[test]
fn options_share_a_unique_key_between_tasks_and_name_the_headers_that_count() {
    let group = r#", "unique_group": "billing""#;
    assert_eq!(confined("sync", group, "shop", "{}"), confined("backup", group, "shop", "{}"));
    assert_ne!(confined("sync", group, "shop", "{}"), confined("sync", group, "staging", "{}"));
    for names in [r#", "unique_headers": ["tenant"]"#, r#", "unique_headers": "region, tenant""#] {
        let key = |headers| confined("sync", names, "shop", headers);
        assert_eq!(key(r#"{"tenant": "a", "nonce": 1}"#), key(r#"{"tenant": "a", "nonce": 2}"#));
        assert_ne!(key(r#"{"tenant": "a"}"#), key(r#"{"tenant": "b"}"#));
        assert!(key(r#"{"tenant": "a"}"#).1.is_empty());
    }
}
