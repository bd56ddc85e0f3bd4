//! Counts the elements of a transaction without decoding them, so that a node can cheaply refuse
//! transactions that are too large.

const WRITE_TAG: u64 = 10;
const TRANSACT_TAG: u64 = 5;
const ACCESS_TAG: u64 = 10;

/// Number of checks and steps in the transaction of a request, or of names and grants in its change
/// of users or roles. The result is 0 for other requests. Stops counting at `limit`.
pub(crate) fn count_elements(request: &[u8], limit: usize) -> usize {
    // Protobuf allows a message field to occur more than once, and merges its occurrences. So count
    // the elements of all occurrences.
    let writes = delimited_fields(request).filter(|(field, _)| *field == WRITE_TAG);
    let mut count = 0;
    for (tag, command) in writes.flat_map(|(_, write)| delimited_fields(write)) {
        let fields = delimited_fields(command);
        count += match tag {
            TRANSACT_TAG => fields.take(limit - count).count(),
            ACCESS_TAG => {
                fields.flat_map(|(_, change)| delimited_fields(change)).take(limit - count).count()
            }
            _ => 0,
        };
    }
    count
}

/// The length-delimited fields of a message (texts, bytes and embedded messages), with their field
/// numbers.
fn delimited_fields(mut bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let key = read_varint(&mut bytes)?;
            let skipped = match key & 7 {
                0 => read_varint(&mut bytes).map(|_| 0)?,
                1 => 8,
                5 => 4,
                2 => {
                    let length = usize::try_from(read_varint(&mut bytes)?).ok()?;
                    let (message, rest) = bytes.split_at_checked(length)?;
                    bytes = rest;
                    return Some((key >> 3, message));
                }
                _ => return None,
            };
            bytes = bytes.get(skipped..)?;
        }
    })
}

fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)? + 1;
    let (number, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(number.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{strategies, wire};
    use proptest::prelude::*;
    use prost::Message as _;
    use zabkeeper_tree::api::{AccessCommand, Command, Op};

    fn expected_element_count(op: &Op) -> usize {
        match op {
            Op::Write(Command::Txn(txn)) => txn.checks.len() + txn.then.len() + txn.otherwise.len(),
            Op::Write(Command::Access(command)) => match &**command {
                AccessCommand::AddUser { roles, certificate_names, token, .. } => {
                    1 + roles.len() + certificate_names.len() + usize::from(token.is_some())
                }
                AccessCommand::SetCertificateNames { certificate_names, .. } => {
                    1 + certificate_names.len()
                }
                AccessCommand::AddRole { grants, .. }
                | AccessCommand::AddGrants { grants, .. }
                | AccessCommand::RemoveGrants { grants, .. } => 1 + grants.len(),
                AccessCommand::AddToken { .. }
                | AccessCommand::GrantRole { .. }
                | AccessCommand::RevokeRole { .. } => 2,
                AccessCommand::SetMode(_) => 0,
                _ => 1,
            },
            Op::Write(Command::Sequenced(_, command)) => {
                expected_element_count(&Op::Write((**command).clone()))
            }
            _ => 0,
        }
    }

    proptest! {
        #[test]
        fn all_elements_are_counted(request in strategies::request()) {
            let encoded = wire::ClientRequest::from(&request).encode_to_vec();
            prop_assert_eq!(count_elements(&encoded, usize::MAX), expected_element_count(&request.op));
            prop_assert_eq!(count_elements(&encoded, 2), expected_element_count(&request.op).min(2));
        }

        #[test]
        fn counting_does_not_panic_on_random_bytes(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(count_elements(&bytes, usize::MAX) <= bytes.len());
        }
    }
}
