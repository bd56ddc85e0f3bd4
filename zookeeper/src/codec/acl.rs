//! Validation and normalisation of the ACLs in a request.

use super::config::CodecConfig;
use super::identity::{Identity, MAX_IDS_BYTES, acl_entry_bytes};
use super::limits::MAX_ACL_ENTRIES;
use super::principals::{is_distinguished_name, is_sasl_name};
use crate::jute::{MalformedRecord, Reader};
use crate::records::MIN_ACL_ENTRY_BYTES;
use std::collections::BTreeSet;
use zabkeeper_tree::api::{Acl, AclEntry, AclScheme, Permissions, ZkError, ZkId};
use zabkeeper_tree::store::MAX_VALUE_BYTES;

/// An entry as the client has sent it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RawEntry<'a> {
    permissions: Permissions,
    scheme: &'a [u8],
    id: &'a [u8],
}

const OPEN_ENTRY: RawEntry<'static> =
    RawEntry { permissions: Permissions::ALL, scheme: b"world", id: b"anyone" };

impl<'a> RawEntry<'a> {
    fn read(reader: &mut Reader<'a>) -> Result<Self, MalformedRecord> {
        Ok(Self {
            permissions: Permissions(reader.int()?.cast_unsigned()),
            scheme: reader.buffer_or_empty()?,
            id: reader.buffer_or_empty()?,
        })
    }

    /// As in ZooKeeper, a scheme is valid only if the node can authenticate its ids, so that a
    /// client does not lock everybody out. Stored entries are enforced whatever the configuration.
    fn valid_id(&self, config: &CodecConfig) -> Option<ZkId> {
        let id = str::from_utf8(self.id).ok()?;
        let scheme = match self.scheme {
            b"world" if id == "anyone" => AclScheme::World,
            // ZooKeeper requires two parts, and Java's `split` drops empty parts at the end.
            b"digest" if id.trim_end_matches(':').matches(':').count() == 1 => AclScheme::Digest,
            b"ip" if ZkId::parse_network(id).is_some() => AclScheme::Ip,
            b"sasl" if config.accepts_sasl() && is_sasl_name(id) => AclScheme::Sasl,
            b"x509" if config.accepts_x509 && is_distinguished_name(id) => AclScheme::X509,
            _ => return None,
        };
        Some(ZkId { scheme, id: id.into() })
    }
}

/// Reads the ACLs of one request.
pub(super) struct AclParser<'a> {
    identity: &'a Identity,
    config: &'a CodecConfig,
    record_bytes: usize,
    expansion_bytes: usize,
    entry_count: usize,
}

impl<'a> AclParser<'a> {
    pub(super) const fn new(
        identity: &'a Identity,
        config: &'a CodecConfig,
        record_bytes: usize,
    ) -> Self {
        Self { identity, config, record_bytes, expansion_bytes: 0, entry_count: 0 }
    }

    /// Size of the entries that have replaced `auth` entries so far.
    pub(super) const fn expansion_bytes(&self) -> usize {
        self.expansion_bytes
    }

    /// Reads an ACL. The inner error fails only the operation that the ACL belongs to.
    pub(super) fn parse(
        &mut self,
        reader: &mut Reader<'_>,
    ) -> Result<Result<Acl, ZkError>, MalformedRecord> {
        let count = reader.count(MIN_ACL_ENTRY_BYTES)?;
        self.entry_count += count;
        if self.entry_count > MAX_ACL_ENTRIES {
            return Err(MalformedRecord);
        }
        if count == 1 {
            let entry = RawEntry::read(reader)?;
            return Ok(if entry == OPEN_ENTRY { Ok(Acl::OPEN) } else { self.normalise(&[entry]) });
        }
        let mut seen = BTreeSet::new();
        let mut distinct = Vec::new();
        for _ in 0..count {
            let entry = RawEntry::read(reader)?;
            if seen.insert(entry) {
                distinct.push(entry);
            }
        }
        Ok(self.normalise(&distinct))
    }

    fn normalise(&mut self, raw_entries: &[RawEntry<'_>]) -> Result<Acl, ZkError> {
        if raw_entries.is_empty() {
            return Err(ZkError::InvalidAcl);
        }
        let mut entries = Vec::with_capacity(raw_entries.len());
        for raw in raw_entries {
            if raw.scheme == b"auth" {
                self.expand_auth(raw.permissions, &mut entries)?;
            } else {
                let id = raw.valid_id(self.config).ok_or(ZkError::InvalidAcl)?;
                entries.push(AclEntry { permissions: raw.permissions, id });
            }
        }
        // The store needs less than the wire, so an ordinary ACL need not be encoded twice.
        let is_small =
            entries.iter().map(|it| acl_entry_bytes(&it.id)).sum::<usize>() <= MAX_VALUE_BYTES;
        let acl = Acl::new(entries);
        if is_small || acl.is_storable() { Ok(acl) } else { Err(ZkError::InvalidAcl) }
    }

    fn expand_auth(
        &mut self,
        permissions: Permissions,
        entries: &mut Vec<AclEntry>,
    ) -> Result<(), ZkError> {
        // Without a limit, each 16 bytes of a packet could grow to 4 KiB. The largest packet can
        // still have one `auth` entry, and the result still fits into an entry of the log.
        let max_expanded_bytes = self.config.max_packet_bytes + MAX_IDS_BYTES;
        let count_before = entries.len();
        for id in self.identity.authenticated_ids() {
            let expansion_bytes = self.expansion_bytes + acl_entry_bytes(id);
            if self.record_bytes + expansion_bytes > max_expanded_bytes {
                return Err(ZkError::BadArguments);
            }
            self.expansion_bytes = expansion_bytes;
            entries.push(AclEntry { permissions, id: id.clone() });
        }
        if entries.len() == count_before {
            return Err(ZkError::InvalidAcl);
        }
        Ok(())
    }
}
