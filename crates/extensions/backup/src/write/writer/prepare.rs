//! The preparation of uploads: their manifests, their state records and their pinned views.

use std::sync::Arc;

use backend::Bucket;

use super::{Copy, Round, Writer};
use crate::format::record::Stamp;
use crate::format::{CLOCK_TOLERANCE_MICROS, RecipientSet};
use crate::write::Lineage;
use crate::write::chain::Head;
use crate::write::chunks::{Chunks, dump_state};
use crate::write::plaintext::TURN_OFF;
use crate::write::upload::Upload;
use crate::write::witness::Capture;
use crate::{ClockReading, Dating, Error, FORMAT, Id, Kind, Manifest, Origin, Recipients, Time};

impl Writer {
    /// Returns the manifest that follows the head, without pieces.
    fn manifest(
        &mut self,
        kind: Kind,
        lineage: &Lineage,
        capture: &Capture,
        clock: ClockReading,
        recipients: &Recipients,
    ) -> Result<Manifest, Error> {
        let head = self.chain.head.map(|head| head.name);
        let version = capture.view.get(Bucket::Meta, b"storageVersion")?;
        // The previous writer's clock may have been ahead.
        let previous_time = head.map_or(Time::EPOCH, |head| head.time);
        let time = clock.time.max(previous_time.add_micros(1));
        let revision = capture.point.revision;
        let sequence = head.map_or(1, |head| head.sequence + 1);
        let earlier = self.chain.head.and_then(|head| head.recipients);
        let recipients = recipients.id().map(|id| {
            let unchanged = earlier.filter(|earlier| earlier.id == id);
            let since = unchanged.map_or(sequence, |earlier| earlier.since.min(sequence));
            RecipientSet { id, since }
        });
        Ok(Manifest {
            format: FORMAT,
            kind,
            history: lineage.history,
            parent: lineage.parent,
            origin: head.map_or(Some(Origin { revision, time }), |_| self.chain.origin),
            sequence,
            previous: head.map(|head| head.id),
            upload: self.ids.id(),
            cluster: Id(self.parts.cluster),
            member: Id(self.parts.member),
            end: capture.point,
            time,
            exact_from: 0,
            dating: Some(Dating {
                clock,
                undated_until: 0,
            }),
            late_until: 0,
            storage_version: version.map(|version| String::from_utf8_lossy(&version).into_owned()),
            witnesses: capture.witnesses(&self.parts.source, lineage)?,
            encrypted: self.parts.settings.encrypts(),
            recipients,
            pieces: Vec::new(),
        })
    }

    pub(super) fn recipients(&self) -> Result<Arc<Recipients>, Error> {
        let recipients = Recipients::load(&self.parts.settings.recipients);
        let advise = |error| Error::Config(format!("{error}; {TURN_OFF}"));
        recipients.map(Arc::new).map_err(advise)
    }

    /// Prepares the upload of all of `capture`, and pins it.
    fn full_upload(
        &self,
        manifest: Manifest,
        capture: Capture,
        recipients: Arc<Recipients>,
    ) -> Result<Upload, Error> {
        let mut state = Chunks::default();
        state.reset(end_stamp(&manifest, false), dump_state(&capture.view)?);
        let upload = Upload::new(manifest, recipients, state.finish(), -1, Vec::new());
        self.parts.journal.set_copy(Some(capture.view));
        Ok(upload)
    }

    /// Prepares a full copy that begins the history, or resumes it after a gap.
    pub(super) fn begin_start(&mut self, round: &Round) -> Result<(), Error> {
        if let Some(backoff) = self
            .backoff
            .as_ref()
            .filter(|backoff| self.now() < backoff.until)
        {
            return Err(backoff.error.clone());
        }
        let recipients = self.recipients()?;
        let capture = Capture::take(&self.parts.source)?;
        let (clock, _) = self.parts.journal.clocks().read();
        let manifest = self.manifest(Kind::Start, &round.lineage, &capture, clock, &recipients)?;
        let revision = capture.point.revision;
        self.next = Some(self.full_upload(manifest, capture, recipients)?);
        self.parts.journal.uploaded(revision);
        Ok(())
    }

    /// Prepares the increment after `head`, and a full copy of its end if one is due.
    pub(super) fn begin_increment(
        &mut self,
        round: &Round,
        capture: Capture,
        head: Head,
    ) -> Result<(), Error> {
        let recipients = self.recipients()?;
        let (clock, zero) = self.parts.journal.clocks().read();
        let mut manifest = self.manifest(
            Kind::Increment,
            &round.lineage,
            &capture,
            clock,
            &recipients,
        )?;
        let mut extract = self.parts.journal.extract(head.end, capture.point, zero)?;
        manifest.exact_from = extract.exact_from.unwrap_or(capture.point.revision);
        if extract.exact_from.is_none() || self.chain.is_adopted {
            let with_revision =
                extract.exact_from.is_none() && manifest.exact_from > head.end.revision;
            extract.state.reset(
                end_stamp(&manifest, with_revision),
                dump_state(&capture.view)?,
            );
        }
        let mut earliest = head.name.time.add_micros(1);
        let mut undated_until = extract.undated_until;
        for (revision, time) in &mut extract.times {
            if *time < earliest.sub_micros(CLOCK_TOLERANCE_MICROS) {
                undated_until = undated_until.max(manifest.end.revision.min(*revision));
            }
            earliest = (*time).clamp(earliest, manifest.time);
            *time = earliest;
        }
        let dating = manifest.dating.replace(Dating {
            clock,
            undated_until,
        });
        let state = extract.state.finish();
        let increment = Upload::new(
            manifest.clone(),
            Arc::clone(&recipients),
            state,
            head.end.revision,
            extract.times,
        );
        if self.is_copy_due(round, manifest.recipients) {
            // Its predecessor is filled in once the increment has an ID.
            manifest.kind = Kind::Full;
            manifest.upload = self.ids.id();
            manifest.previous = None;
            manifest.exact_from = 0;
            manifest.dating = dating;
            self.copy = Some(Copy {
                upload: self.full_upload(manifest, capture, recipients)?,
                bytes_since: 0,
                failures: 0,
            });
        }
        self.next = Some(increment);
        Ok(())
    }
}

fn end_stamp(manifest: &Manifest, with_revision: bool) -> Stamp {
    Stamp {
        revision: manifest.end.revision,
        with_revision,
        time: manifest.time,
    }
}
