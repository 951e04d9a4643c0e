//! The audit entry of a call in progress, which becomes a record when the call ends.

use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;

use api::{Error, Status, etcdserverpb as pb};
use member_api::method::{Kind, Method};
use member_api::{AuditEntry, AuditedCall};
use pb::alarm_request::AlarmAction;
use primitives::Mutex;

use crate::fields::Fields;
use crate::policy::{self, Class};
use crate::queue::Receipt;
use crate::{AuditLog, subject};

#[derive(Debug)]
pub(crate) struct Entry {
    log: Arc<AuditLog>,
    call: AuditedCall,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    stage: Stage,
    class: Class,
    user: Option<Arc<str>>,
    subject: Fields,
    /// A transaction that is not in `subject` yet, because its response selects the branch.
    txn: Option<pb::TxnRequest>,
    revision: Option<i64>,
    /// The final record, if the response waits for it.
    receipt: Option<Receipt>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Begun,
    Received,
    Served,
    Finished,
}

impl Entry {
    pub fn new(log: Arc<AuditLog>, call: AuditedCall) -> Self {
        let progress = Mutex::new(Progress {
            stage: Stage::Begun,
            class: Class::of(call.method),
            user: None,
            subject: Fields::new(),
            txn: None,
            revision: None,
            receipt: None,
        });
        Self {
            log,
            call,
            progress,
        }
    }

    /// Looks the user up until one is found. A token may be unknown to a lagging member when the call
    /// begins, or have expired when it ends. A login's user is in its request.
    fn resolve_user(&self, progress: &mut Progress) {
        if progress.user.is_none() && self.call.method != Method::Authenticate {
            progress.user = self.log.inspector.user_name(&self.call.caller);
        }
    }

    /// Returns whether the call is recorded even if it is not denied.
    fn is_selected(&self, progress: &Progress) -> bool {
        let config = &self.log.config;
        let certificate = self.call.connection.certificate.as_deref();
        let name = progress.user.as_deref().or(certificate);
        let is_excluded = config
            .excluded_users
            .iter()
            .any(|user| Some(user.as_str()) == name);
        match progress.class {
            Class::Routine => false,
            Class::Read => config.records_reads && !is_excluded,
            Class::Write => !is_excluded,
            Class::Privileged => true,
        }
    }

    fn end(&self, error: Option<&Error>) {
        let progress = &mut *self.progress.lock();
        let stage = std::mem::replace(&mut progress.stage, Stage::Finished);
        if stage == Stage::Finished {
            return;
        }
        self.resolve_user(progress);
        let user = progress.user.as_deref();
        let is_unknown = || user.is_some_and(|user| self.log.inspector.is_unknown_user(user));
        let is_denied = error.is_some_and(|error| policy::is_denial(error, is_unknown));
        if !is_denied && !self.is_selected(progress) {
            return;
        }
        let result = match error {
            _ if is_denied => "denied",
            None => "ok",
            // The write has happened, although its response cannot be sent.
            Some(_) if stage == Stage::Served => "ok",
            Some(error) if stage == Stage::Begun || policy::is_rejection(error) => "failed",
            Some(_) => "unknown",
        };
        let record = self.record(progress, result, error);
        match progress.class {
            Class::Routine | Class::Read => self.log.queue.push(&record),
            Class::Write | Class::Privileged => {
                progress.receipt = self.log.queue.push_urgent(&record);
            }
        }
    }

    fn record(&self, progress: &Progress, result: &str, error: Option<&Error>) -> Fields {
        let mut record = self.log.queue.record(match self.call.method {
            Method::BackupStatus => "BackupStatus",
            Method::BackupNow => "BackupNow",
            method => method.info().name,
        });
        let connection = &self.call.connection;
        record.text("via", self.call.via);
        if let Some(address) = connection.address {
            record.formatted("remote", address);
        }
        record.text(
            "certificate",
            connection.certificate.as_deref().unwrap_or_default(),
        );
        record.text("user", progress.user.as_deref().unwrap_or_default());
        record.append(&progress.subject);
        if let Some(txn) = &progress.txn {
            subject::txn(txn, None, &mut record);
        }
        record.text("result", result);
        let reason = logging::redact_userinfo(error.map_or("", Error::text));
        record.text("error", &*reason);
        let current = || error.is_none().then(|| self.log.view.header().revision);
        if let Some(revision) = progress.revision.or_else(current) {
            record.number("revision", revision);
        }
        record
    }
}

impl AuditEntry for Entry {
    fn identify(&self) {
        self.resolve_user(&mut self.progress.lock());
    }

    fn request(&self, message: &dyn Any) {
        let progress = &mut *self.progress.lock();
        progress.stage = Stage::Received;
        self.resolve_user(progress);
        let is_read = if let Some(txn) = message.downcast_ref::<pb::TxnRequest>() {
            // The clone shares the request's buffer.
            progress.txn = Some(txn.clone());
            member_api::is_read_only(txn)
        } else {
            subject::request(message, &mut progress.subject);
            let alarm = message.downcast_ref::<pb::AlarmRequest>();
            self.call.method == Method::Watch
                || alarm.is_some_and(|alarm| alarm.action() == AlarmAction::Get)
        };
        if is_read {
            progress.class = Class::Read;
        }
        // A client could otherwise stay out of the log by keeping its call open.
        let may_last = self.call.method.info().kind == Kind::ServerStream
            || matches!(self.call.method, Method::Lock | Method::Campaign);
        if may_last && self.is_selected(progress) {
            self.log.queue.push(&self.record(progress, "started", None));
        }
    }

    fn response(&self, message: &dyn Any) {
        let progress = &mut *self.progress.lock();
        progress.stage = Stage::Served;
        self.resolve_user(progress);
        if self.is_selected(progress) {
            progress.revision = subject::revision(message);
            subject::response(message, &mut progress.subject);
            if let Some(txn) = progress.txn.take() {
                subject::txn(&txn, message.downcast_ref(), &mut progress.subject);
            }
        }
    }

    fn finish(&self, failure: Option<&Status>) {
        // By its text, because locks and elections replace the code of an error.
        self.end(failure.map(Error::from_status).as_ref());
    }

    fn written(&self) -> Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>> {
        let receipt = self.progress.lock().receipt.take()?;
        Some(Box::pin(self.log.queue.wait_for(receipt)))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.end(Some(&Error::ContextCanceled));
    }
}
