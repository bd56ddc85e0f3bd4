use crate::proposal::{check_command, encode_command};
use ciborium::{Value, cbor};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet};

/// The reason why a version with the type `T` refuses a value that another version has written.
fn refusal<T: Serialize + DeserializeOwned>(stored: &impl Serialize) -> Option<String> {
    check_command::<T>(&encode_command(None, stored).unwrap()).err().map(|error| error.to_string())
}

#[track_caller]
fn assert_refuses<T: Serialize + DeserializeOwned>(stored: Result<Value, impl Sized>, part: &str) {
    let reason = refusal::<T>(&stored.ok().unwrap()).expect("the value is refused");
    assert!(reason.contains(part), "{reason}");
}

#[track_caller]
fn assert_accepts<T: Serialize + DeserializeOwned>(stored: Result<Value, impl Sized>) {
    assert_eq!(refusal::<T>(&stored.ok().unwrap()), None);
}

#[derive(Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct User {
    id: u32,
}

#[derive(Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    user: User,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u8),
    User(User),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Noted {
        note: bool,
    },
    User {
        id: u32,
    },
    Unit,
    #[serde(other)]
    Other,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add { id: u32 },
    Book(u8, u8),
    Reset,
}

#[test]
fn unknown_field_is_named_however_serde_represents_its_type() {
    let user = || cbor!({"id" => 1, "note" => true});
    let note = "unknown field `note`";
    assert_refuses::<User>(user(), note);
    assert_refuses::<Flattened>(user(), note);
    assert_refuses::<Untagged>(user(), note);
    assert_refuses::<Tagged>(cbor!({"kind" => "User", "id" => 1, "note" => true}), note);
    assert_refuses::<Tagged>(cbor!({"kind" => "Unit", "note" => null}), note);
    assert_refuses::<Command>(cbor!({"Add" => user().unwrap()}), note);
    assert_refuses::<HashMap<u8, Vec<Option<User>>>>(cbor!({7 => [null, user().unwrap()]}), note);
}

#[test]
fn unknown_field_is_found_beside_known_fields_of_the_same_name() {
    let noted = cbor!({"kind" => "Noted", "note" => true}).unwrap();
    let user = cbor!({"kind" => "User", "id" => 1, "note" => true}).unwrap();
    assert_refuses::<Vec<Tagged>>(cbor!([noted, user, noted]), "`note`");
}

#[test]
fn unknown_field_is_named_instead_of_its_many_keys() {
    let keys: BTreeMap<_, _> = (0..100).map(|key| (key.to_string(), format!("#{key}"))).collect();
    assert_refuses::<User>(cbor!({"id" => 1, "tags" => keys}), "unknown field `tags`");
}

#[test]
fn unknown_fields_without_names_are_refused() {
    assert_refuses::<Command>(cbor!({"Book" => [1, 2, 3]}), "more fields");
    assert_refuses::<Command>(cbor!({"Reset" => {"id" => 1}}), "more fields");
    assert_refuses::<Vec<(u8, u8)>>(cbor!([[1, 2], [1, 2, 3]]), "more fields");
}

#[test]
fn enum_with_a_fallback_accepts_unknown_variants_but_not_their_fields() {
    #[derive(Serialize, Deserialize)]
    enum Colour {
        #[serde(alias = "Crimson")]
        Red,
        #[serde(other)]
        Other,
    }
    assert_accepts::<Vec<Colour>>(cbor!(["Crimson", "Blue", "Other"]));
    assert_accepts::<Tagged>(cbor!({"kind" => "New"}));
    assert_refuses::<Tagged>(cbor!({"kind" => "New", "note" => 1}), "unknown field `note`");
}

/// Reads more forms than it writes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Evolved {
    #[serde(alias = "owner")]
    user: User,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    banned: Vec<String>,
    #[serde(skip_serializing, rename = "retired")]
    _retired: Option<String>,
    #[serde(skip_deserializing)]
    cache: BTreeMap<String, String>,
    #[serde(skip)]
    _local: u8,
}

#[test]
fn known_fields_are_accepted_although_they_are_not_written_again() {
    let stored = || cbor!({"owner" => {"id" => 0}, "banned" => [], "retired" => "x", "cache" => {"a" => "b"}});
    assert_accepts::<Evolved>(stored());
    assert_accepts::<Evolved>(cbor!({}));
    assert_refuses::<Evolved>(cbor!({"owner" => {"id" => 1, "note" => 1}}), "`note`");
    assert_refuses::<Evolved>(cbor!({"banned" => [], "_local" => 1}), "`_local`");
}

#[test]
fn skipped_maps_hide_no_unknown_field_and_cause_few_tests() {
    thread_local!(static DECODE_COUNT: Cell<usize> = const { Cell::new(0) });
    #[derive(Serialize, Deserialize)]
    struct State {
        #[serde(skip_deserializing, default = "count_decode")]
        _counter: (),
        entries: Vec<Evolved>,
    }
    fn count_decode() {
        DECODE_COUNT.set(DECODE_COUNT.get() + 1);
    }
    let state = |user: Value| {
        let entry =
            |id: u32| cbor!({"user" => user, "cache" => {format!("a{id}") => "b"}}).unwrap();
        cbor!({"entries" => (0..100).map(entry).collect::<Vec<_>>()})
    };
    assert_accepts::<State>(state(cbor!({"id" => 1}).unwrap()));
    assert_eq!(DECODE_COUNT.get(), 2);
    assert_refuses::<State>(state(cbor!({"id" => 1, "note" => 1}).unwrap()), "`note`");
}

#[test]
fn unknown_field_is_found_although_another_changed_type_has_its_name() {
    #[derive(Serialize, Deserialize)]
    struct Named {
        name: String,
        #[serde(default)]
        added: u8,
    }
    let stored = cbor!([[{"name" => "a"}], [{"id" => 1, "name" => "b"}]]);
    assert_refuses::<(Vec<Named>, Vec<User>)>(stored, "unknown field `name`");
}

#[test]
fn state_that_is_converted_from_an_earlier_form_is_accepted() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "HashMap<String, u32>")]
    struct Converted(Vec<(u32, String)>);

    impl From<HashMap<String, u32>> for Converted {
        fn from(ids: HashMap<String, u32>) -> Self {
            Self(ids.into_iter().map(|(name, id)| (id, name.to_uppercase())).collect())
        }
    }
    let ids: BTreeMap<_, _> = (0..100).map(|id| (format!("user{id}"), id)).collect();
    assert_eq!(refusal::<Converted>(&ids), None);
}

#[test]
fn every_value_that_a_version_writes_is_accepted_by_that_version() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    struct Everything {
        users: HashSet<User>,
        large: u128,
        evolved: Evolved,
        #[serde(skip_serializing_if = "Option::is_none")]
        any: Option<Value>,
        #[serde(skip_serializing_if = "Option::is_none")]
        unit: Option<()>,
        labels: Labels,
    }
    #[derive(Serialize, Deserialize)]
    struct Labels {
        #[serde(flatten)]
        by_name: HashMap<String, Untagged>,
    }
    let names = || (0..100).map(|number| number.to_string());
    let value = Everything {
        users: (0..100).map(|id| User { id }).collect(),
        large: u128::MAX,
        evolved: Evolved { cache: names().zip(names()).collect(), ..Evolved::default() },
        any: Some(Value::Null),
        unit: Some(()),
        labels: Labels { by_name: names().map(|name| (name, Untagged::Number(1))).collect() },
    };
    assert_eq!(refusal::<Everything>(&value), None);
}

#[test]
fn malformed_or_deeply_nested_rest_is_refused_without_a_panic() {
    let head = b"\0\xa1\x65Reset".as_slice();
    for rest in [vec![0x81; 100_000], vec![0x7b; 9], vec![0xbb; 9], vec![0x1c]] {
        assert!(check_command::<Command>(&[head, &rest].concat()).is_err());
    }
}
