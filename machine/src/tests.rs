use crate::adapter::{MachineApp, MachineState, NoResponse, encode_command, new_proposal_id};
use crate::response_digest::ResponseDigest;
use crate::responses::MAX_RESPONSES;
use crate::trailer::Trailer;
use crate::{EntryMeta, Machine, ProposalId, Revision, WallTime};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use zabkeeper_core::replica::application::Application;
use zabkeeper_core::replica::{LoadError, SaveError, StateMachine};
use zabkeeper_core::types::{ConnId, Digest};

/// Counts how often each pair was sent. The response has all counts.
#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
struct Pairs(HashMap<(u8, u8), u32>);

impl Machine for Pairs {
    const NAME: &'static str = "pairs";
    type Command = (u8, u8);
    type Response = Self;

    fn apply(&mut self, _: EntryMeta, pair: (u8, u8)) -> Self {
        *self.0.entry(pair).or_default() += 1;
        self.clone()
    }
}

/// Responds with as many bytes as the command says.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Filler {
    applied: u32,
}

impl Machine for Filler {
    const NAME: &'static str = "filler";
    type Command = usize;
    type Response = String;

    fn apply(&mut self, _: EntryMeta, bytes: usize) -> String {
        self.applied += 1;
        "x".repeat(bytes)
    }
}

fn apply<M: Machine>(
    state: &mut MachineState<M>,
    revision: u64,
    id: Option<ProposalId>,
    command: M::Command,
) -> Result<M::Response, NoResponse> {
    let meta = EntryMeta { revision: Revision::new(revision), time: WallTime::default() };
    state.apply(meta, &encode_command(id, &command).unwrap())
}

fn id(number: u64, seen: u64) -> Option<ProposalId> {
    Some(new_proposal_id([number, 7], Revision::new(seen)))
}

fn copy<M: Machine>(state: &MachineState<M>) -> MachineState<M> {
    MachineState::restore(&state.snapshot()).unwrap()
}

#[test]
fn digest_begins_at_zero_and_does_not_depend_on_the_order_of_a_hash_map() {
    let mut state = MachineState::<Pairs>::default();
    assert_eq!(state.digest(), Digest::ZERO);
    for number in 0..30 {
        let (mut restored, before) = (copy(&state), state.digest());
        apply(&mut state, 1, None, (number, 1)).unwrap();
        apply(&mut restored, 1, None, (number, 1)).unwrap();
        assert_eq!((restored.digest(), restored.get()), (state.digest(), state.get()));
        assert_ne!(state.digest(), before);
    }
}

#[test]
fn digest_shows_different_responses() {
    let mut states = [Pairs::default(), Pairs([((1, 1), 1)].into())]
        .map(|machine| MachineState::restored(machine, Revision::ZERO));
    states.iter_mut().for_each(|state| drop(apply(state, 1, None, (1, 1))));
    assert_ne!(states[0].digest(), states[1].digest());
}

#[test]
fn repeated_id_gets_its_first_response_until_that_is_forgotten() {
    let mut state = MachineState::<Filler>::default();
    assert_eq!(apply(&mut state, 1, id(0, 0), 1).unwrap(), "x");
    for revision in 2..=MAX_RESPONSES as u64 {
        apply(&mut state, revision, id(revision, 0), 0).unwrap();
    }
    let mut state = copy(&state);
    assert_eq!(apply(&mut state, 20_000, id(0, 0), 5).unwrap(), "x");
    apply(&mut state, 20_001, id(20_001, 0), 0).unwrap();

    let mut state = copy(&state);
    assert_eq!(apply(&mut state, 20_002, id(0, 0), 5), Err(NoResponse::IdExpired));
    assert_eq!(apply(&mut state, 20_003, id(20_003, 0), 5), Err(NoResponse::IdExpired));
    assert_eq!(state.get().applied, MAX_RESPONSES as u32 + 1);
    assert_eq!(apply(&mut state, 20_004, id(20_004, 1), 2).unwrap(), "xx");
}

#[test]
fn response_that_is_too_large_to_keep_is_not_produced_again() {
    let mut state = MachineState::<Filler>::default();
    assert!(apply(&mut state, 1, id(1, 0), 9 << 20).is_ok());
    assert_eq!(apply(&mut state, 2, id(1, 0), 9 << 20), Err(NoResponse::ResponseLost));
    assert!(state.get().applied == 1 && state.snapshot().len() < 100);
}

#[test]
fn large_responses_displace_the_oldest() {
    let mut state = MachineState::<Filler>::default();
    for number in 1..=5 {
        apply(&mut state, number, id(number, 0), 3 << 20).unwrap();
    }
    let kept: Vec<_> = (1..=5).map(|it| apply(&mut state, 6, id(it, 0), 0).is_ok()).collect();
    assert_eq!((kept, state.get().applied), (vec![false, false, false, true, true], 5));
}

#[test]
fn deeply_nested_state_is_restored() {
    #[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
    struct Nested(Vec<Self>);

    impl Machine for Nested {
        const NAME: &'static str = "nested";
        type Command = ();
        type Response = ();

        fn apply(&mut self, _: EntryMeta, (): ()) {
            *self = Self(vec![std::mem::take(self)]);
        }
    }

    let mut state = MachineState::<Nested>::default();
    (1..300).for_each(|revision| apply(&mut state, revision, None, ()).unwrap());
    assert_eq!(copy(&state).get(), state.get());
}

#[test]
fn ids_from_before_a_restore_are_not_applied() {
    let mut state = MachineState::restored(Filler::default(), Revision::new(100));
    assert_eq!(apply(&mut state, 101, id(1, 99), 1), Err(NoResponse::IdExpired));
    assert!(apply(&mut state, 102, id(2, 100), 1).is_ok());
}

#[test]
fn formats_are_stable() {
    let hex = |bytes: &[u8]| bytes.iter().map(|it| format!("{it:x} ")).collect::<String>();
    let zeros = "0 ".repeat(7);
    assert_eq!(hex(&encode_command(None, &(1, 2)).unwrap()), "0 82 1 2 ");
    let once = encode_command(id(3, 4), &1).unwrap();
    assert_eq!(hex(&once), format!("1 {zeros}3 {zeros}7 {zeros}4 1 "));
    let mut state = MachineState::restored(Filler::default(), Revision::new(2));
    apply(&mut state, 5, id(3, 4), 1).unwrap();
    let numbers = [2, 1, 3, 7, 5, 2].map(|number| format!("{zeros}{number} ")).concat();
    let machine = "a1 67 61 70 70 6c 69 65 64 1 ";
    assert_eq!(
        hex(&state.snapshot()),
        format!("1 ab c0 ef af 24 62 64 e {numbers}61 78 {machine}")
    );
}

#[test]
fn foreign_and_damaged_bytes_are_errors() {
    let mut state = MachineState::<Pairs>::default();
    apply(&mut state, 1, id(1, 0), (1, 2)).unwrap();
    let (snapshot, command) = (state.snapshot(), encode_command(id(1, 0), &(1, 2)).unwrap());
    for end in 0..snapshot.len() {
        assert!(MachineState::<Pairs>::restore(&snapshot[..end]).is_err());
    }
    assert!((0..command.len()).all(|end| !MachineState::<Pairs>::supports(&command[..end])));
    assert!(!MachineState::<Filler>::supports(&command));
    let error = MachineState::<Filler>::restore(&snapshot).unwrap_err();
    let LoadError::Undecodable { name: "filler", reason } = error else { panic!("{error}") };
    assert!(reason.contains("invalid type"), "{reason}");
}

/// Uses the features of serde that write what they cannot read. The response is the new entry.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
struct Registry {
    entries: Vec<Entry>,
    #[serde(flatten)]
    labels: BTreeMap<String, u8>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Entry {
    Plain,
    Tcp {
        addr: SocketAddr,
    },
    Unwritable {
        #[serde(serialize_with = "panic_on_write")]
        value: u8,
    },
    Unreadable {
        #[serde(deserialize_with = "panic_on_read")]
        value: u8,
    },
}

fn panic_on_write<S: Serializer>(_: &u8, _: S) -> Result<S::Ok, S::Error> {
    panic!("no writing")
}

fn panic_on_read<'de, D: Deserializer<'de>>(_: D) -> Result<u8, D::Error> {
    panic!("no reading")
}

impl Machine for Registry {
    const NAME: &'static str = "registry";
    type Command = String;
    type Response = Entry;

    fn apply(&mut self, _: EntryMeta, label: String) -> Entry {
        let entry = match label.as_str() {
            "tcp" => Entry::Tcp { addr: SocketAddr::from(([10, 0, 0, 1], 80)) },
            "unwritable" => Entry::Unwritable { value: 0 },
            "unreadable" => Entry::Unreadable { value: 0 },
            _ => Entry::Plain,
        };
        self.labels.insert(label, 0);
        self.entries.push(entry.clone());
        entry
    }
}

fn checkpoint_after(label: &str) -> Result<(), SaveError> {
    let mut app = MachineApp::<Registry>::empty();
    app.apply(EntryMeta::default(), &encode_command(None, &label).unwrap()).unwrap();
    app.begin_checkpoint();
    assert!(app.poll_checkpoint().is_pending());
    app.take_job().unwrap()();
    let Poll::Ready(result) = app.poll_checkpoint() else { panic!("the job has ended") };
    result
}

#[test]
fn checkpoint_fails_unless_its_bytes_can_be_decoded() {
    assert_eq!(checkpoint_after(&"x".repeat(4096)), Ok(()));
    assert_matches!(checkpoint_after(&"x".repeat(4097)), Err(SaveError::Undecodable(_)));
    assert_matches!(checkpoint_after("tcp"), Err(SaveError::Undecodable(_)));
    let [unwritable, unreadable] = ["unwritable", "unreadable"].map(checkpoint_after);
    assert_eq!(unwritable, Err(SaveError::Unencodable("a panic: no writing".into())));
    assert_eq!(unreadable, Err(SaveError::Undecodable("a panic: no reading".into())));
}

#[test]
fn response_that_does_not_read_back_is_lost_and_its_command_is_applied_once() {
    let mut state = MachineState::<Registry>::default();
    for (number, label) in (1..).zip(["tcp", "unwritable", "unreadable"]) {
        apply(&mut state, number, id(number, 0), label.into()).unwrap();
        let repeated = apply(&mut state, number, id(number, 0), label.into());
        assert_eq!(repeated, Err(NoResponse::ResponseLost));
    }
    assert_eq!(state.get().entries.len(), 3);
}

#[test]
fn checkpoint_has_the_state_at_its_beginning_also_for_a_clone_of_the_application() {
    let command = encode_command(None, &0).unwrap();
    let mut app = MachineApp::<Filler>::empty();
    app.apply(EntryMeta::default(), &command).unwrap();
    app.begin_checkpoint();
    let job = app.take_job().unwrap();
    app.apply(EntryMeta::default(), &command).unwrap();
    let clone = app.clone();
    job();
    for mut app in [app, clone] {
        let (changes, is_last) = app.read_checkpoint(usize::MAX);
        let mut loaded = MachineApp::<Filler>::empty();
        for change in changes {
            loaded.load(&change.key, &change.value.unwrap()).unwrap();
        }
        loaded.finish_load(Revision::ZERO).unwrap();
        assert!(is_last && loaded.machine().get().applied == 1);
    }
}

/// Counts its commands in a place that its clones share.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(from = "u32", into = "u32")]
struct Shared(Arc<Mutex<u32>>);

impl From<u32> for Shared {
    fn from(count: u32) -> Self {
        Self(Arc::new(Mutex::new(count)))
    }
}

impl From<Shared> for u32 {
    fn from(shared: Shared) -> Self {
        *shared.0.lock().unwrap()
    }
}

impl Machine for Shared {
    const NAME: &'static str = "shared";
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: EntryMeta, (): ()) {
        *self.0.lock().unwrap() += 1;
    }
}

fn increment(app: &mut MachineApp<Shared>) {
    app.apply(EntryMeta::default(), &encode_command(None, &()).unwrap()).unwrap();
}

fn count_in_snapshot(app: &mut MachineApp<Shared>, id: ConnId) -> u32 {
    let mut loaded = MachineApp::<Shared>::empty();
    for item in app.read_snapshot(id, usize::MAX).0 {
        loaded.load(&item.key, &item.value).unwrap();
    }
    loaded.finish_load(Revision::ZERO).unwrap();
    loaded.machine().get().clone().into()
}

#[test]
fn runtime_that_does_not_lend_keeps_its_machine_and_gets_an_exact_snapshot() {
    let mut app = MachineApp::<Shared>::empty();
    increment(&mut app);
    app.open_snapshot(ConnId::new(1));
    let job = app.take_job().unwrap();
    increment(&mut app);
    assert_eq!(*app.machine().get().0.lock().unwrap(), 2);
    job();
    assert_eq!(count_in_snapshot(&mut app, ConnId::new(1)), 1);
}

#[test]
fn lent_machine_returns_although_its_snapshot_was_closed_and_serves_a_later_one() {
    let [closed, later] = [1, 2].map(ConnId::new);
    let mut app = MachineApp::<Shared>::empty();
    app.allow_lending();
    increment(&mut app);
    let digest = app.digest();
    app.open_snapshot(closed);
    let job = app.take_job().unwrap();
    app.close_snapshot(closed);
    app.reclaim_state();
    assert!(app.is_state_lent() && app.digest() == digest);
    app.open_snapshot(later);
    job();
    app.reclaim_state();
    assert!(!app.is_state_lent());
    increment(&mut app);
    assert_eq!(count_in_snapshot(&mut app, later), 1);
}

#[test]
fn response_digest_survives_a_snapshot_and_ignores_the_order_of_a_hash_map() {
    let mut state = MachineState::<Pairs>::default();
    for number in 1..30 {
        if number % 10 == 1 {
            state.trailer.response_digest.on_new_epoch();
        }
        let (mut restored, at) = (copy(&state), Revision::new(number.into()));
        let digests = [&mut state, &mut restored].map(|state| {
            apply(state, at.get(), None, (number, 1)).unwrap();
            state.trailer.response_digest.by_revision(at)[&at]
        });
        assert_eq!(digests[0], digests[1]);
    }
}

#[test]
fn state_of_an_earlier_release_lacks_only_the_response_digest_until_the_next_epoch() {
    let [mut old, mut new] = [(); 2].map(|()| MachineState::<Filler>::default());
    new.trailer.response_digest.on_new_epoch();
    for state in [&mut old, &mut new] {
        apply(state, 1, None, 1).unwrap();
    }
    assert!(new.snapshot().starts_with(&old.snapshot()));
    let mut upgraded = copy(&old);
    assert!(upgraded.trailer.response_digest.by_revision(Revision::new(1)).is_empty());
    let digests = [&mut upgraded, &mut new].map(|state| {
        state.trailer.response_digest.on_new_epoch();
        apply(state, 3, None, 1).unwrap();
        state.trailer.response_digest.by_revision(Revision::new(3))[&Revision::new(3)]
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn nodes_at_different_revisions_have_a_response_digest_to_compare() {
    let digests = |first_command, last| {
        let mut state = MachineState::<Filler>::default();
        state.trailer.response_digest.on_new_epoch();
        apply(&mut state, 1, None, first_command).unwrap();
        for revision in 2..=last {
            apply(&mut state, revision, None, 0).unwrap();
        }
        state.trailer.response_digest.by_revision(Revision::new(last))
    };
    let common = Revision::new(512);
    assert_eq!(digests(1, 700)[&common], digests(1, 999)[&common]);
    assert_ne!(digests(1, 700)[&common], digests(2, 999)[&common]);
}

/// Applies one command in each of these epochs, and saves the state in between.
fn run_epochs(state: &mut MachineState<Filler>, epochs: Range<u64>, command: usize) {
    for epoch in epochs {
        state.trailer.response_digest.on_new_epoch();
        apply(state, 2 * epoch, None, command).unwrap();
        *state = copy(state);
    }
}

/// The differences between the sums of two nodes. More than one shows different responses.
fn offsets(one: &MachineState<Filler>, other: &MachineState<Filler>) -> BTreeSet<u64> {
    let [one, other] = [one, other].map(|state| state.trailer.response_digest.sums_by_revision());
    let common = one.iter().filter_map(|(revision, sum)| Some((sum, other.get(revision)?)));
    common.map(|(sum, other_sum)| sum.get().wrapping_sub(other_sum.get())).collect()
}

#[test]
fn different_response_outlasts_any_number_of_epochs_although_the_nodes_were_upgraded_apart() {
    let [mut early, mut late] = [(); 2].map(|()| MachineState::<Filler>::default());
    run_epochs(&mut early, 1..100, 1);
    run_epochs(&mut late, 30..100, 1);
    let mut wrong = late.clone();
    run_epochs(&mut wrong, 100..101, 2);
    run_epochs(&mut wrong, 101..400, 1);
    for state in [&mut early, &mut late] {
        run_epochs(state, 100..400, 1);
    }
    assert_eq!(offsets(&early, &late).len(), 1);
    assert_eq!(offsets(&early, &wrong).len(), 2);
    assert!(wrong.snapshot().len() < 4096);
}

#[test]
fn release_0_7_0_reads_the_digest_of_a_new_state_and_its_own_state_keeps_that_digest() {
    const DIGEST_BYTES: usize = 24;
    let mut state = MachineState::<Filler>::default();
    run_epochs(&mut state, 1..4, 1);
    let bytes = state.snapshot();
    let (_, read_by_old) = ResponseDigest::decode(state.digest(), &bytes).unwrap();
    let at = Revision::new(7);
    let digest = state.trailer.response_digest.by_revision(at)[&at];
    assert_eq!(read_by_old.by_revision(at), [(at, digest)].into());

    state.trailer = Trailer::default();
    let saved_by_old = [&state.snapshot(), &bytes[bytes.len() - DIGEST_BYTES..]].concat();
    let mut upgraded = MachineState::<Filler>::restore(&saved_by_old).unwrap();
    assert_eq!(upgraded.trailer.dropped_bytes, 0);
    run_epochs(&mut upgraded, 4..5, 1);
    assert_eq!(upgraded.trailer.response_digest.by_revision(Revision::new(8))[&at], digest);
}

#[test]
fn damaged_machine_is_not_taken_for_that_of_another_version() {
    let mut state = MachineState::<Filler>::default();
    run_epochs(&mut state, 1..3, 1);
    let bytes = state.snapshot();
    assert_matches!(MachineState::<Pairs>::restore(&bytes), Err(LoadError::Undecodable { .. }));
    for index in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[index] ^= 0x41;
        let result = MachineState::<Filler>::restore(&damaged);
        assert!(!matches!(result, Err(LoadError::Undecodable { .. })), "byte {index}");
    }
}
