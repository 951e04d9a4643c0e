//! Scenes: a call and the steps that follow it, written once for all transports.

use std::sync::LazyLock;
use std::time::Duration;

use json_gateway::{ROUTES, Schema};
use testkit::raw::call::message;
use testkit::wait;

use super::client::{Address, Client, Head};
use super::transcript::{Event, Transcript, Transport};

/// How long a client listens for events that should not come.
const SILENCE: Duration = Duration::from_millis(300);

static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::for_client_api);

#[derive(Clone, Debug)]
pub enum Step {
    /// Sends requests in one write. They are JSON values, one on each line.
    Send(String),
    HalfClose,
    /// Sends a ping, and waits for its effect.
    Ping,
    /// Makes a JSON call to this path on another connection.
    Post(&'static str, String),
    /// Waits until the stream has had this many messages.
    Messages(usize),
    /// Waits for the end of the response or of the connection.
    End,
    /// Expects that nothing arrives.
    Listen,
}

#[derive(Clone, Debug)]
pub struct Scene {
    pub name: String,
    transport: Transport,
    head: Head,
    request_type: &'static str,
    /// The whole body, or `None` if the request stays open.
    body: Option<Vec<u8>>,
    steps: Vec<Step>,
    /// Whether etcd fails to respond, so that waiting for it is pointless.
    hangs_etcd: bool,
}

impl Scene {
    /// Opens a call of `method`, such as `Watch`.
    pub fn call(transport: Transport, method: &str, variant: &str) -> Self {
        let suffix = format!("/{method}");
        let route = ROUTES.iter().find(|route| route.method.ends_with(&suffix));
        let (path, request_type) = match route {
            Some(route) if transport == Transport::Grpc => (route.method.to_owned(), route.request),
            Some(route) => (format!("/v3/{}", route.path), route.request),
            None => (method.to_owned(), "etcdserverpb.RangeRequest"),
        };
        Self {
            name: format!("{method} {variant}").trim_end().to_owned(),
            transport,
            head: Head {
                method: "POST",
                path,
                headers: Vec::new(),
            },
            request_type,
            body: None,
            steps: Vec::new(),
            hangs_etcd: false,
        }
    }

    pub fn http_method(mut self, method: &'static str) -> Self {
        self.head.method = method;
        self
    }

    pub fn header(mut self, name: &'static str, value: &str) -> Self {
        self.head.headers.push((name, value.to_owned()));
        self
    }

    /// Sets the whole request, as [`Step::Send`] does a part.
    pub fn request(self, json: &str) -> Self {
        let body = self.encode(json);
        self.bytes(&body)
    }

    pub fn bytes(self, body: &[u8]) -> Self {
        let body = Some(body.to_vec());
        Self { body, ..self }
    }

    /// Sends the first requests of a stream, and leaves it open if the transport is duplex.
    pub fn begin(self, json: &str) -> Self {
        if self.transport.is_duplex() {
            self.then([Step::Send(json.to_owned())])
        } else {
            self.request(json)
        }
    }

    pub fn then(mut self, steps: impl IntoIterator<Item = Step>) -> Self {
        self.steps.extend(steps);
        self
    }

    pub fn hanging_etcd(self, hangs_etcd: bool) -> Self {
        Self { hangs_etcd, ..self }
    }

    fn encode(&self, json: &str) -> Vec<u8> {
        if self.transport != Transport::Grpc {
            return json.as_bytes().to_vec();
        }
        let id = SCHEMA.message(self.request_type).unwrap();
        let encode = |line: &str| message(0, &SCHEMA.decode(id, line.as_bytes()).unwrap());
        json.lines().map(encode).collect::<Vec<_>>().concat()
    }

    /// Plays the scene, and returns its client.
    pub async fn play(&self, address: &Address, is_etcd: bool) -> Client {
        let mut client = Client::connect(address, self.transport).await;
        client.request(&self.head, self.body.as_deref()).await;
        let timeout = if is_etcd && self.hangs_etcd {
            SILENCE
        } else {
            wait::TIMEOUT
        };
        for step in &self.steps {
            self.take_step(step, &mut client, address, timeout).await;
        }
        client
    }

    async fn take_step(
        &self,
        step: &Step,
        client: &mut Client,
        address: &Address,
        timeout: Duration,
    ) {
        match step {
            Step::Send(json) => {
                client.transcript.note("> send");
                client.send(&self.encode(json), false).await;
            }
            Step::HalfClose => {
                client.transcript.note("> half-close");
                client.half_close().await;
            }
            Step::Ping => {
                client.transcript.note("> ping");
                client.ping().await;
                let count = client.transcript.events.len();
                client
                    .read_until(timeout, |it| it.events.len() > count)
                    .await;
            }
            Step::Post(path, json) => {
                client.transcript.note(format!("> {path}"));
                post(address, path, json).await;
            }
            Step::Messages(count) => {
                let is_done = |it: &Transcript| it.messages() >= *count || it.has_ended();
                client.read_until(timeout, is_done).await;
            }
            Step::End => {
                client.read_until(timeout, Transcript::has_ended).await;
                let is_end = matches!(client.transcript.events.last(), Some(Event::End(_)));
                if is_end && !self.transport.is_duplex() {
                    client.probe_reuse().await;
                }
            }
            Step::Listen => client.read_until(SILENCE, |_| false).await,
        }
    }
}

/// Makes a JSON call that must succeed.
pub async fn post(address: &Address, path: &str, json: &str) {
    let mut client = Client::connect(address, Transport::Json11).await;
    let head = Head {
        method: "POST",
        path: format!("/v3/{path}"),
        headers: Vec::new(),
    };
    client.request(&head, Some(json.as_bytes())).await;
    client
        .read_until(wait::TIMEOUT, Transcript::has_ended)
        .await;
    let aspects = client.transcript.aspects();
    assert_eq!(
        aspects["header :status"], "HTTP/1.1 200 OK",
        "{path}: {aspects:?}"
    );
}
