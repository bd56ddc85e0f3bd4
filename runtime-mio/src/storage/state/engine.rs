//! Creates and opens a stored state with either engine, and changes its engine.

use super::element::element_digest;
use super::flush_size::FlushPacer;
use super::key_store::{KeyStore, StorageEngine};
use super::manifest;
use super::sled_manifest::ManifestStore;
use super::sled_store::SledStore;
use super::store::StateStore;
use crate::storage::dir::files::create_private_dir;
use crate::storage::error::{Corruption, OpenError, StorageFailure};
use std::fs;
use std::path::Path;
use zabkeeper_core::types::Digest;
use zabkeeper_core::zab::SnapshotItem;

/// Approximate number of bytes that a change of the engine copies at a time.
const COPY_PART_BYTES: usize = 1 << 20;

/// Creates an empty generation. It becomes valid with [`KeyStore::publish`].
pub(crate) fn create_store(
    parent: &Path,
    generation: u64,
    engine: StorageEngine,
    pacer: FlushPacer,
) -> Result<Box<dyn KeyStore>, OpenError> {
    let dir = parent.join(manifest::generation_name(generation));
    if dir.exists() {
        fs::remove_dir_all(&dir).map_err(OpenError::io("remove", &dir))?;
    }
    create_private_dir(&dir).map_err(OpenError::io("create", &dir))?;
    begin_store(parent, generation, engine, pacer)
}

fn begin_store(
    parent: &Path,
    generation: u64,
    engine: StorageEngine,
    pacer: FlushPacer,
) -> Result<Box<dyn KeyStore>, OpenError> {
    Ok(match engine {
        StorageEngine::Tables => Box::new(StateStore::begin(parent, generation, pacer)?),
        StorageEngine::Sled => Box::new(SledStore::begin(parent, generation, pacer)?),
    })
}

/// Opens the generation that the journal names, with the engine that its manifest names.
pub(crate) fn open_store(parent: &Path, generation: u64) -> Result<Box<dyn KeyStore>, OpenError> {
    let (manifest_store, manifest) = ManifestStore::open(parent, generation)?;
    let pacer = FlushPacer::default();
    Ok(if manifest == manifest::for_sled(generation) {
        Box::new(SledStore::open(parent, generation, manifest_store, pacer)?)
    } else {
        Box::new(StateStore::load(parent, generation, manifest_store, &manifest, pacer)?)
    })
}

/// Copies the state to the other engine, within its generation. Until the copy is verified, the
/// manifest names the old files, so a crash at any step loses nothing.
pub(crate) fn change_engine(
    parent: &Path,
    source: Box<dyn KeyStore>,
    engine: StorageEngine,
) -> Result<Box<dyn KeyStore>, OpenError> {
    let (meta, mut items) = (source.meta(), source.items()?);
    log::info!("{}: copying the state from {} to {engine}", parent.display(), source.engine());
    // The target opens the manifest, which only one store can do at a time.
    drop(source);
    let failure = |failure: StorageFailure| failure.into_open_error(parent);
    let mut target = begin_store(parent, meta.generation, engine, FlushPacer::default())?;
    let (mut part, mut part_bytes, mut totals) = (Vec::new(), 0, (0, Digest::ZERO));
    loop {
        let element = items.read_next()?;
        if let Some((key, value)) = element {
            totals = (totals.0 + 1, totals.1.plus(element_digest(key, value)));
            part_bytes += key.len() + value.len();
            part.push(SnapshotItem { key: key.into(), value: value.into() });
        }
        if element.is_none() || part_bytes >= COPY_PART_BYTES {
            part.sort_by(|a, b| a.key.cmp(&b.key));
            target.write_items(&part).map_err(failure)?;
            (part, part_bytes) = (Vec::new(), 0);
        }
        if element.is_none() {
            break;
        }
    }
    drop(items);
    target.finish_items(meta).map_err(failure)?;
    if count_and_digest(&*target, &mut || true)? != Some(totals) {
        let name = manifest::generation_name(meta.generation);
        return Err(
            Corruption::new("its copy reads back otherwise than it was written", name).into()
        );
    }
    target.publish().map_err(failure)?;
    target.remove_orphans()?;
    log::info!("{}: {engine} now has all {} elements of the state", parent.display(), totals.0);
    Ok(target)
}

/// Reads all elements. Returns their number and the sum of their digests. Calls `should_continue`
/// regularly, and returns `None` as soon as `should_continue` returns false.
pub(crate) fn count_and_digest(
    store: &dyn KeyStore,
    should_continue: &mut dyn FnMut() -> bool,
) -> Result<Option<(u64, Digest)>, OpenError> {
    const PROGRESS_INTERVAL_BYTES: usize = 1 << 20;
    let mut count = 0;
    let mut digest_sum = Digest::ZERO;
    let mut bytes_since_progress = 0;
    let mut elements = store.items()?;
    while let Some((key, value)) = elements.read_next()? {
        count += 1;
        digest_sum = digest_sum.plus(element_digest(key, value));
        bytes_since_progress += key.len() + value.len();
        if bytes_since_progress >= PROGRESS_INTERVAL_BYTES || count % 1024 == 0 {
            bytes_since_progress = 0;
            store.pacer().report_progress(0);
            if !should_continue() {
                return Ok(None);
            }
        }
    }
    Ok(Some((count, digest_sum)))
}
