//! Auditing of the routes, each as the nearest gRPC call.

use std::any::Any;

use api::etcdserverpb::{AuthenticateRequest, RangeRequest, ResponseHeader};
use api::stelepb::UsageRequest;
use http::Request;
use member_api::method::Method;
use member_api::{AuditEntry, AuditedCall, Caller};
use net::Incoming;
use serde::de::DeserializeOwned;

use super::Route;
use crate::Sources;
use crate::wire::{self, Binary, Failure, Response};

/// The audit entry of a request, if the log is on.
pub(crate) struct Audit(Option<Box<dyn AuditEntry>>);

impl Audit {
    pub fn begin(
        sources: &Sources,
        route: Route,
        caller: &Caller,
        request: &Request<Incoming>,
    ) -> Self {
        let method = match route {
            Route::Login => Method::Authenticate,
            Route::Put => Method::Put,
            Route::Delete => Method::DeleteRange,
            Route::Value | Route::History => Method::Range,
            Route::Children | Route::Search => Method::Usage,
            Route::Changes => Method::Watch,
            Route::Lease => Method::LeaseTimeToLive,
            Route::Leases => Method::LeaseLeases,
            Route::Top | Route::Watchers => Method::Top,
            Route::Access => Method::UserList,
            _ => Method::Status,
        };
        Self(sources.audit.clone().map(|log| {
            log.begin(AuditedCall {
                method,
                via: "console",
                caller: caller.clone(),
                connection: frontend::connection(request),
            })
        }))
    }

    /// Reads a request, and notes the gRPC message that has the same `subject`.
    pub async fn read<T: DeserializeOwned, M: Any>(
        &self,
        body: &mut Incoming,
        limit: usize,
        subject: fn(&T) -> M,
    ) -> Result<T, Failure> {
        let request = wire::read(body, limit).await?;
        if let Some(entry) = &self.0 {
            entry.request(&subject(&request));
        }
        Ok(request)
    }

    /// Records the result, and waits until the response may be sent.
    pub async fn finish(&self, response: &Response) {
        let Some(entry) = &self.0 else { return };
        if let Some(revision) = response
            .as_ref()
            .ok()
            .and_then(|json| json["revision"].as_i64())
        {
            entry.response(&ResponseHeader {
                revision,
                ..ResponseHeader::default()
            });
        }
        entry.finish(response.as_ref().err().map(Failure::redacted).as_ref());
        if let Some(written) = entry.written() {
            written.await;
        }
    }
}

pub(super) fn key(key: &Binary) -> RangeRequest {
    RangeRequest {
        key: key.0.clone(),
        ..RangeRequest::default()
    }
}

pub(super) fn prefix(prefix: &Binary) -> UsageRequest {
    UsageRequest {
        prefix: prefix.0.clone(),
        ..UsageRequest::default()
    }
}

pub(super) fn user(name: &str) -> AuthenticateRequest {
    AuthenticateRequest {
        name: name.to_owned(),
        password: String::new(),
    }
}
