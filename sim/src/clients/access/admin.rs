//! Random changes of users, roles and the access mode. They are chosen for the committed state, so
//! most succeed.

use super::credentials::{APPLICATION_USER, ZOOKEEPER_USER, access_name};
use crate::check::access::state::{AccessState, User};
use zabkeeper_core::types::{Rng, RngExt};
use zabkeeper_tree::api::{
    AccessCommand, AccessMode, AccessName, Grant, Path, Permission, TokenDigest,
};

pub(super) const USER_NAMES: [&str; 3] = ["alice", "bob", "carol"];
/// Names in the certificates of another PKI.
pub(super) const CERTIFICATE_NAMES: [&str; 2] = ["a.example", "spiffe://example/b"];
const ROLE_NAMES: [&str; 3] = ["red", "green", "blue"];

/// Prefixes for these roles. Some only look like prefixes of others.
const PREFIXES: [&str; 11] = [
    "",
    "app",
    "app",
    "app",
    "app/x",
    "app/x/y",
    "apple",
    "app/q/n0000000000",
    "app/q/n0000000001",
    "k/1",
    "k/1000",
];

/// Prefixes for the permanent users, whose clients use other keys.
const PERMANENT_USER_PREFIXES: [&str; 7] = ["", "", "k", "z", "k/1", "k/100", "k/1000"];

const KEY_PERMISSIONS: [Permission; 3] = [Permission::Read, Permission::Write, Permission::Watch];

/// The next command that the permanent users need, each with a role of the same name.
fn next_setup_command(state: &AccessState) -> Option<AccessCommand> {
    let mut names = [APPLICATION_USER, ZOOKEEPER_USER].into_iter().map(access_name);
    let name = names.find(|name| !state.users.contains_key(name))?;
    if !state.roles.contains_key(&name) {
        let grants = KEY_PERMISSIONS.map(|permission| Grant { prefix: Path::root(), permission });
        return Some(AccessCommand::AddRole { role: name, grants: grants.to_vec() });
    }
    let roles = vec![name.clone()];
    Some(AccessCommand::AddUser { user: name, roles, certificate_names: Vec::new(), token: None })
}

pub(super) fn next_change(rng: &mut Rng, state: &AccessState) -> AccessCommand {
    if let Some(command) = next_setup_command(state) {
        return command;
    }
    let user = access_name(rng.pick::<&str>(&USER_NAMES));
    let role = access_name(rng.pick::<&str>(&ROLE_NAMES));
    let mode_weight = if state.mode == AccessMode::On { 1 } else { 5 };
    match (rng.weighted_index(&[8, 6, 3, mode_weight]), state.users.get(&user)) {
        (0, _) | (1, _) if !state.roles.contains_key(&role) => {
            let grants = [random_grants(rng, &PREFIXES), random_grants(rng, &PREFIXES)].concat();
            AccessCommand::AddRole { role, grants }
        }
        (0, None) | (1, None) => AccessCommand::AddUser {
            user,
            roles: vec![role],
            certificate_names: random_certificate_names(rng),
            token: rng.chance(700_000).then(|| random_digest(rng)),
        },
        (0, Some(record)) => change_user(rng, user, record, role),
        (1, _) if rng.chance(100_000) => AccessCommand::DeleteRole { role },
        (1, _) => change_grants(rng, state, role, &PREFIXES),
        (2, _) => {
            let role = access_name(rng.pick::<&str>(&[APPLICATION_USER, ZOOKEEPER_USER]));
            change_grants(rng, state, role, &PERMANENT_USER_PREFIXES)
        }
        _ => {
            use AccessMode::{LogOnly, Off, On};
            AccessCommand::SetMode(*rng.pick(&[Off, LogOnly, LogOnly, On, On, On]))
        }
    }
}

fn change_user(rng: &mut Rng, user: AccessName, record: &User, role: AccessName) -> AccessCommand {
    match (rng.weighted_index(&[4, 2, 3, 1]), record.tokens.keys().next()) {
        (0, _) if record.roles.contains(&role) => AccessCommand::RevokeRole { user, role },
        (0, _) => AccessCommand::GrantRole { user, role },
        (1, _) => AccessCommand::DeleteUser { user },
        (2, Some(&token_id)) if rng.chance(500_000) => {
            AccessCommand::RevokeToken { user, token_id }
        }
        (2, _) => AccessCommand::AddToken { user, token: random_digest(rng) },
        _ => {
            let certificate_names = random_certificate_names(rng);
            AccessCommand::SetCertificateNames { user, certificate_names }
        }
    }
}

fn change_grants(
    rng: &mut Rng,
    state: &AccessState,
    role: AccessName,
    prefixes: &[&str],
) -> AccessCommand {
    let existing: Vec<&Grant> = state.roles[&role].iter().collect();
    if existing.is_empty() || rng.chance(400_000) {
        return AccessCommand::AddGrants { role, grants: random_grants(rng, prefixes) };
    }
    let chosen = *rng.pick(&existing);
    let is_whole_prefix = rng.chance(500_000);
    let is_removed =
        |grant: &&Grant| *grant == chosen || is_whole_prefix && grant.prefix == chosen.prefix;
    let grants = existing.iter().copied().filter(is_removed).cloned().collect();
    AccessCommand::RemoveGrants { role, grants }
}

fn random_grants(rng: &mut Rng, prefixes: &[&str]) -> Vec<Grant> {
    let prefix = Path::parse(rng.pick::<&str>(prefixes)).expect("plain segments");
    if prefixes == PREFIXES && rng.chance(if prefix.is_root() { 300_000 } else { 10_000 }) {
        return vec![Grant { prefix, permission: Permission::Admin }];
    }
    let omitted = rng.below(2 * KEY_PERMISSIONS.len() as u64) as usize;
    let permissions =
        KEY_PERMISSIONS.into_iter().enumerate().filter(|(index, _)| *index != omitted);
    permissions.map(|(_, permission)| Grant { prefix: prefix.clone(), permission }).collect()
}

fn random_certificate_names(rng: &mut Rng) -> Vec<String> {
    let names = CERTIFICATE_NAMES.into_iter().filter(|_| rng.chance(200_000));
    names.map(str::to_owned).collect()
}

pub(super) fn random_digest(rng: &mut Rng) -> TokenDigest {
    TokenDigest::new(std::array::from_fn(|_| rng.next_u64() as u8))
}
