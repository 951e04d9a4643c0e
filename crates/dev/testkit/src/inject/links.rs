//! Network fault injection between members, through a proxy in front of each peer port.
//!
//! Members advertise the proxy's address. The proxy identifies the dialing member by the
//! `X-Server-From` header of Raft requests, so a cut can apply to one pair of members or to one
//! direction. TLS hides that header; see [`Links::identify_process`]. [`Cut::Stall`] holds bytes back and delivers them once healed, like temporary packet
//! loss. [`Cut::Reset`] closes connections.
//!
//! An [`Impairment`] applies to all links at once: it delays data and breaks connections in the
//! middle of a message. Over TCP, these are the only effects of packet delay and loss that members
//! can observe.
//!
//! A [`Shape`] limits bandwidth and adds a fixed latency. The proxies also work in front of gRPC
//! client ports.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use primitives::{Mutex, MutexGuard, Rng};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::dialer;
use crate::ports::Port;

/// The behaviour of a cut link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Holds all data back, and delivers it when the cut is healed.
    Stall,
    /// Breaks existing connections and closes new ones immediately.
    Reset,
    /// Stalls each direction of a connection at its first full packet, as a wrong MTU does.
    LargePackets,
}

/// Delays and connection failures on all links. The default has neither.
#[derive(Clone, Copy, Debug, Default)]
pub struct Impairment {
    /// Maximum delay of a chunk. Each chunk gets a random delay, but order is preserved.
    pub max_delay: Duration,
    /// One in this many chunks breaks its connection after half of it was delivered; 0 for never.
    pub break_one_in: usize,
}

/// Bandwidth and latency of all links. The default has no limit and no latency.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    /// The rate at which each member receives data, over all its connections; 0 for no limit. The
    /// responses of a member to clients, and to members that were not passed to
    /// [`Links::identify`], share a separate link of the same rate.
    pub bytes_per_second: u64,
    /// The time that is added to a round trip, half of it in each direction.
    pub round_trip: Duration,
}

/// The receiving end of a rate-limited link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Receiver {
    /// The member at this index.
    Member(usize),
    /// The unidentified callers of the member at this index.
    CallersOf(usize),
    /// The second member's end of a link that only the first one uses.
    Pair(usize, usize),
}

/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

/// The largest chunk that passes [`Cut::LargePackets`].
const MAX_SMALL_PACKET_BYTES: usize = 1400;

/// Limit on the bytes read to identify the dialing member.
const MAX_HEAD_BYTES: usize = 8 << 10;

/// Maximum number of chunks, of up to 64 KiB each, in flight in one direction of a connection.
const MAX_CHUNKS_IN_FLIGHT: usize = 64;

/// Size of the proxy's socket receive buffers. The kernel would grow them to megabytes, which hides
/// a full link from the sender.
const RECEIVE_BUFFER_BYTES: usize = 192 << 10;

/// The active cuts, the impairment and the shape.
#[derive(Debug)]
struct Faults {
    /// Keyed by the dialing member's ID (`None` for any) and the target member's index.
    cut: HashMap<(Option<u64>, usize), Cut>,
    /// Wakes the connections when the cuts change.
    changed: watch::Sender<()>,
    impairment: Impairment,
    shape: Shape,
    /// The links with a shape of their own, by the indexes of the sender and the receiver.
    pair_shapes: HashMap<(usize, usize), Shape>,
    /// Member indexes by ID.
    members: HashMap<u64, usize>,
    /// The PID of each member that is identified by its process, by member ID.
    processes: HashMap<u64, u32>,
    /// When each link will have transmitted the chunks that it has accepted.
    busy_until: HashMap<Receiver, Instant>,
    /// Number of connections that the impairment has broken.
    broken_connections: usize,
    rng: Rng,
}

/// The proxies of a cluster.
#[derive(Debug)]
pub struct Links {
    ports: Vec<Port>,
    cuts: Arc<Mutex<Faults>>,
    targets: Vec<u16>,
    /// The listeners, by member index.
    tasks: Mutex<HashMap<usize, JoinHandle<()>>>,
    /// Held while a port opens or closes. A port is still in use until its task has ended.
    switching: tokio::sync::Mutex<()>,
}

impl Drop for Links {
    fn drop(&mut self) {
        for task in self.tasks.lock().values() {
            task.abort();
        }
    }
}

impl Links {
    /// Starts a proxy for each of the loopback ports `targets`, on the current tokio runtime.
    ///
    /// # Panics
    /// If a port cannot be bound, or there is no runtime.
    pub async fn start(targets: &[u16]) -> Self {
        let cuts = Arc::new(Mutex::new(Faults {
            cut: HashMap::new(),
            changed: watch::Sender::new(()),
            impairment: Impairment::default(),
            shape: Shape::default(),
            pair_shapes: HashMap::new(),
            members: HashMap::new(),
            processes: HashMap::new(),
            busy_until: HashMap::new(),
            broken_connections: 0,
            rng: Rng::new(u64::from(std::process::id())),
        }));
        let links = Self {
            ports: targets.iter().map(|_| Port::reserve()).collect(),
            cuts,
            targets: targets.to_vec(),
            tasks: Mutex::default(),
            switching: tokio::sync::Mutex::default(),
        };
        for index in 0..targets.len() {
            links.open_port(index).await;
        }
        links
    }

    /// Refuses new connections to the member at `index`. Otherwise its proxy accepts them even while
    /// the member is down.
    pub async fn close_port(&self, index: usize) {
        let _switching = self.switching.lock().await;
        let task = self.tasks.lock().remove(&index);
        if let Some(task) = task {
            task.abort();
            let _ = task.await;
        }
    }

    /// Reverses [`Links::close_port`].
    pub async fn open_port(&self, index: usize) {
        let _switching = self.switching.lock().await;
        if self.tasks.lock().contains_key(&index) {
            return;
        }
        let listener = TcpListener::bind(("127.0.0.1", self.port(index))).await;
        let listener = Listener(listener.expect("a reserved port can be listened on"));
        let proxy = listen(listener, index, self.targets[index], Arc::clone(&self.cuts));
        self.tasks.lock().insert(index, tokio::spawn(proxy));
    }

    /// Returns the proxy port of the member at `index`.
    pub fn port(&self, index: usize) -> u16 {
        self.ports[index].number()
    }

    /// Cuts, in both directions, the connections that the member with ID `from` (`None` for any)
    /// opens to the member at index `to`.
    pub fn cut(&self, from: Option<u64>, to: usize, kind: Cut) {
        let mut cuts = self.cuts.lock();
        cuts.cut.insert((from, to), kind);
        cuts.changed.send_replace(());
    }

    /// Replaces all cuts at once. Each has the arguments of [`Links::cut`].
    pub fn set_cuts(&self, all: impl IntoIterator<Item = (Option<u64>, usize, Cut)>) {
        let all = all.into_iter().map(|(from, to, kind)| ((from, to), kind));
        let mut cuts = self.cuts.lock();
        cuts.cut = all.collect();
        cuts.changed.send_replace(());
    }

    /// Cuts off the member with this index and ID from all others.
    pub fn isolate(&self, index: usize, id: u64, kind: Cut) {
        self.cut(None, index, kind);
        for upstream in 0..self.ports.len() {
            self.cut(Some(id), upstream, kind);
        }
    }

    /// Acts like a stopped tunnel that carries all peer connections of the member with this index and
    /// ID: they break, and new ones are refused. A port cannot refuse only one caller, so the other
    /// members keep their connections to each other but cannot open new ones.
    pub async fn stop_tunnel(&self, index: usize, id: u64) {
        for port in 0..self.ports.len() {
            self.close_port(port).await;
        }
        self.isolate(index, id, Cut::Reset);
    }

    /// Reverses [`Links::stop_tunnel`], and removes all other cuts too.
    pub async fn start_tunnel(&self) {
        self.heal();
        for port in 0..self.ports.len() {
            self.open_port(port).await;
        }
    }

    /// Sets the impairment of all links, until the next call.
    pub fn set_impairment(&self, impairment: Impairment) {
        let mut cuts = self.cuts.lock();
        cuts.impairment = impairment;
    }

    /// Sets the bandwidth and latency of all links, until the next call.
    pub fn set_shape(&self, shape: Shape) {
        let mut cuts = self.cuts.lock();
        cuts.shape = shape;
    }

    /// Gives two members a link of their own, which [`Links::set_shape`] does not affect. Both must
    /// be passed to [`Links::identify`].
    pub fn set_pair_shape(&self, [one, other]: [usize; 2], shape: Shape) {
        let directions = [((one, other), shape), ((other, one), shape)];
        self.cuts.lock().pair_shapes.extend(directions);
    }

    /// Attributes the connections that the process `pid` opens from now on to the member `id`. Unlike
    /// the header, this covers TLS and the requests that name no member, such as lease renewals.
    pub fn identify_process(&self, id: u64, pid: u32) {
        self.cuts.lock().processes.insert(id, pid);
    }

    /// Records the ID of the member at `index`, so that the connections it opens share their
    /// bandwidth with those it accepts. Raft streams are of the first kind, snapshots of the second.
    pub fn identify(&self, index: usize, id: u64) {
        let mut cuts = self.cuts.lock();
        cuts.members.insert(id, index);
    }

    /// Returns how many connections the impairment has broken so far.
    pub fn broken_connections(&self) -> usize {
        let cuts = self.cuts.lock();
        cuts.broken_connections
    }

    /// Removes the cuts that name the member with this ID as the one that opens the connections.
    pub fn heal_from(&self, id: u64) {
        let mut cuts = self.cuts.lock();
        cuts.cut.retain(|(from, _), _| *from != Some(id));
        cuts.changed.send_replace(());
    }

    /// Removes all cuts.
    pub fn heal(&self) {
        let mut cuts = self.cuts.lock();
        cuts.cut.clear();
        cuts.changed.send_replace(());
    }
}

impl Faults {
    fn get(&self, from: Option<u64>, to: usize) -> Option<Cut> {
        let from_any = self.cut.get(&(None, to));
        let from_member = from.and_then(|from| self.cut.get(&(Some(from), to)));
        from_any.or(from_member).copied()
    }

    /// Draws the delay of the next chunk.
    fn delay(&mut self) -> Duration {
        let longest = self.impairment.max_delay.as_micros() as usize;
        Duration::from_micros(self.rng.below(longest + 1) as u64)
    }

    fn shape_of(&self, receiver: Receiver) -> Shape {
        match receiver {
            Receiver::Pair(from, to) => self.pair_shapes[&(from, to)],
            _ => self.shape,
        }
    }

    /// Queues a chunk on a link, and returns when its transmission starts and when it arrives.
    fn transmit(&mut self, receiver: Receiver, bytes: usize) -> (Instant, Instant) {
        let now = Instant::now();
        let shape = self.shape_of(receiver);
        let nanos = (bytes as u64 * 1_000_000_000).checked_div(shape.bytes_per_second);
        let busy_until = self.busy_until.entry(receiver).or_insert(now);
        let start = now.max(*busy_until);
        let end = start + Duration::from_nanos(nanos.unwrap_or(0));
        *busy_until = end;
        (start, end + shape.round_trip / 2 + self.delay())
    }

    /// Draws whether the next chunk breaks its connection.
    fn should_break(&mut self) -> bool {
        let breaks =
            self.impairment.break_one_in > 0 && self.rng.below(self.impairment.break_one_in) == 0;
        self.broken_connections += usize::from(breaks);
        breaks
    }
}

/// One half of a proxied connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    Response,
}

/// The endpoints of one proxied connection, with access to the active faults.
struct Link {
    cuts: Arc<Mutex<Faults>>,
    /// The ID of the dialing member, once a request has named it.
    from: OnceLock<u64>,
    to: usize,
}

impl Link {
    fn cuts(&self) -> MutexGuard<'_, Faults> {
        self.cuts.lock()
    }

    fn cut(&self) -> Option<Cut> {
        self.cuts().get(self.from.get().copied(), self.to)
    }

    /// Learns the dialing member from a request. A pooled connection may begin with a query that does
    /// not name its sender, and carry Raft messages later.
    fn identify(&self, request: &[u8]) {
        if self.from.get().is_none()
            && let Some(id) = sender(request)
        {
            self.from.get_or_init(|| id);
        }
    }

    /// Returns the receiver of the data that flows in `direction`.
    fn receiver(&self, direction: Direction) -> Receiver {
        let faults = self.cuts();
        let dialer = self.from.get().and_then(|id| faults.members.get(id));
        let (from, to) = match (direction, dialer) {
            (Direction::Request, None) => return Receiver::Member(self.to),
            (Direction::Response, None) => return Receiver::CallersOf(self.to),
            (Direction::Request, Some(dialer)) => (*dialer, self.to),
            (Direction::Response, Some(dialer)) => (self.to, *dialer),
        };
        if faults.pair_shapes.contains_key(&(from, to)) {
            Receiver::Pair(from, to)
        } else {
            Receiver::Member(to)
        }
    }

    /// Learns the dialing member from the process that owns the other end of `stream`.
    async fn identify_process(&self, stream: &TcpStream) -> io::Result<()> {
        let processes = self.cuts().processes.clone();
        if processes.is_empty() {
            return Ok(());
        }
        let ports = (stream.peer_addr()?.port(), stream.local_addr()?.port());
        let find = move || dialer::find(ports, processes);
        if let Some(id) = tokio::task::spawn_blocking(find).await? {
            self.from.get_or_init(|| id);
        }
        Ok(())
    }

    /// Waits while the link holds back a chunk of this size; fails if it is reset.
    async fn wait_until_open(&self, bytes: usize) -> io::Result<()> {
        let mut changes = self.cuts().changed.subscribe();
        loop {
            match self.cut() {
                None => return Ok(()),
                Some(Cut::LargePackets) if bytes <= MAX_SMALL_PACKET_BYTES => return Ok(()),
                Some(Cut::Reset) => return Err(io::ErrorKind::ConnectionReset.into()),
                Some(_) => changes.changed().await.map_err(io::Error::other)?,
            }
        }
    }
}

/// A socket that stops listening on drop, even if a process that is being spawned has inherited it.
struct Listener(TcpListener);

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = socket2::SockRef::from(&self.0).shutdown(std::net::Shutdown::Both);
    }
}

async fn listen(listener: Listener, to: usize, target: u16, cuts: Arc<Mutex<Faults>>) {
    while let Ok((stream, _)) = listener.0.accept().await {
        let link = Link {
            cuts: Arc::clone(&cuts),
            from: OnceLock::new(),
            to,
        };
        tokio::spawn(async move {
            // Broken connections are expected.
            let _ = serve(stream, target, link).await;
        });
    }
}

async fn serve(mut stream: TcpStream, target: u16, link: Link) -> io::Result<()> {
    link.identify_process(&stream).await?;
    let mut head = Vec::new();
    while !is_complete(&head) {
        if stream.read_buf(&mut head).await? == 0 {
            return Ok(());
        }
    }
    link.identify(&head);
    link.wait_until_open(head.len()).await?;
    let mut upstream = TcpStream::connect(("127.0.0.1", target)).await?;
    for socket in [&stream, &upstream] {
        socket.set_nodelay(true)?;
        socket2::SockRef::from(socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    }
    // The TCP handshake takes one round trip, and the head another half.
    let receiver = link.receiver(Direction::Request);
    let round_trip = link.cuts().shape_of(receiver).round_trip;
    wait_until(Instant::now() + round_trip * 3 / 2).await;
    upstream.write_all(&head).await?;
    let (read, write) = stream.into_split();
    let (upstream_read, upstream_write) = upstream.into_split();
    tokio::select! {
        result = copy(read, upstream_write, &link, Direction::Request) => result,
        result = copy(upstream_read, write, &link, Direction::Response) => result,
        result = wait_for_reset(&link) => result,
    }
}

/// Returns whether the first bytes of a connection have all that can identify the dialing member.
fn is_complete(head: &[u8]) -> bool {
    head.starts_with(&[TLS_HANDSHAKE])
        || head.len() >= MAX_HEAD_BYTES
        || head.windows(4).any(|end| end == b"\r\n\r\n")
}

/// A chunk of bytes in flight.
struct Chunk {
    bytes: Vec<u8>,
    due: Instant,
}

async fn copy(
    from: OwnedReadHalf,
    to: OwnedWriteHalf,
    link: &Link,
    direction: Direction,
) -> io::Result<()> {
    let (sender, chunks) = mpsc::channel(MAX_CHUNKS_IN_FLIGHT);
    tokio::try_join!(
        read_chunks(from, sender, link, direction),
        write_chunks(chunks, to, link)
    )
    .map(drop)
}

/// Reads chunks until EOF and queues each with its delivery time.
async fn read_chunks(
    mut from: OwnedReadHalf,
    queue: mpsc::Sender<Chunk>,
    link: &Link,
    direction: Direction,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let count = from.read(&mut buffer).await?;
        if direction == Direction::Request && buffer[..count].starts_with(b"POST /raft") {
            link.identify(&buffer[..count]);
        }
        let receiver = link.receiver(direction);
        let (start, due) = link.cuts().transmit(receiver, count);
        let bytes = buffer[..count].to_vec();
        if count == 0 || queue.send(Chunk { bytes, due }).await.is_err() {
            return Ok(());
        }
        // Queue one chunk at a time, so that connections share a full link and senders feel it.
        wait_until(start).await;
    }
}

/// Sleeps until `time`. Skips the timer if possible, because it takes at least a millisecond.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        tokio::time::sleep_until(time).await;
    }
}

/// Writes each chunk when it is due.
async fn write_chunks(
    mut chunks: mpsc::Receiver<Chunk>,
    mut to: OwnedWriteHalf,
    link: &Link,
) -> io::Result<()> {
    while let Some(Chunk { bytes, due }) = chunks.recv().await {
        wait_until(due).await;
        link.wait_until_open(bytes.len()).await?;
        if link.cuts().should_break() {
            to.write_all(&bytes[..bytes.len() / 2]).await?;
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        to.write_all(&bytes).await?;
    }
    link.wait_until_open(0).await?;
    to.shutdown().await
}

/// Returns an error as soon as the link has a [`Cut::Reset`].
async fn wait_for_reset(link: &Link) -> io::Result<()> {
    let mut changes = link.cuts().changed.subscribe();
    while link.cut() != Some(Cut::Reset) {
        changes.changed().await.map_err(io::Error::other)?;
    }
    Err(io::ErrorKind::ConnectionReset.into())
}

/// Returns the member ID in the request's `X-Server-From` header.
fn sender(head: &[u8]) -> Option<u64> {
    let head = String::from_utf8_lossy(head);
    head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        let is_sender = name.trim().eq_ignore_ascii_case("x-server-from");
        is_sender.then(|| u64::from_str_radix(value.trim(), 16).ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nX-Server-From: 1f\r\n\r\n";

    /// Starts an echo server and connects to it through a proxy.
    async fn echo() -> (Links, TcpStream) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let links = Links::start(&[listener.local_addr().unwrap().port()]).await;
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut read, mut write) = stream.split();
                    tokio::io::copy(&mut read, &mut write).await
                });
            }
        });
        let mut stream = TcpStream::connect(("127.0.0.1", links.port(0)))
            .await
            .unwrap();
        stream.write_all(REQUEST).await.unwrap();
        let mut echoed = vec![0; REQUEST.len()];
        stream.read_exact(&mut echoed).await.unwrap();
        assert_eq!(echoed, REQUEST);
        (links, stream)
    }

    #[tokio::test]
    async fn stall_delays_bytes_and_reset_breaks_connection() {
        let (links, mut stream) = echo().await;
        links.cut(Some(0x1f), 0, Cut::Stall);
        stream.write_all(b"late").await.unwrap();
        let mut echoed = [0; 4];
        let quiet = Duration::from_millis(300);
        let read = tokio::time::timeout(quiet, stream.read_exact(&mut echoed)).await;
        assert!(read.is_err(), "nothing comes through");
        links.heal();
        stream.read_exact(&mut echoed).await.unwrap();
        assert_eq!(&echoed, b"late");
        links.cut(Some(0x1f), 0, Cut::Reset);
        assert!(!matches!(stream.read(&mut echoed).await, Ok(1..)));
    }

    #[tokio::test]
    async fn cut_affects_only_the_named_member() {
        let (links, mut stream) = echo().await;
        links.cut(Some(0x2f), 0, Cut::Stall);
        stream.write_all(b"next").await.unwrap();
        let mut echoed = [0; 4];
        stream.read_exact(&mut echoed).await.unwrap();
        links.isolate(0, 0x3f, Cut::Reset);
        assert!(!matches!(stream.read(&mut echoed).await, Ok(1..)));
    }

    #[tokio::test]
    async fn cut_applies_to_a_connection_whose_first_request_names_no_member() {
        let (links, _) = echo().await;
        let address = ("127.0.0.1", links.port(0));
        let mut stream = TcpStream::connect(address).await.unwrap();
        links.cut(Some(0x1f), 0, Cut::Reset);
        let mut query = *b"GET /version HTTP/1.1\r\n\r\n";
        stream.write_all(&query).await.unwrap();
        stream.read_exact(&mut query).await.unwrap();
        let message = b"POST /raft HTTP/1.1\r\nX-Server-From: 1f\r\n\r\n";
        stream.write_all(message).await.unwrap();
        assert!(!matches!(stream.read(&mut query).await, Ok(1..)));
    }

    #[tokio::test]
    async fn tls_connection_is_attributed_to_its_process_and_gets_the_shape_of_its_pair() {
        let (links, _) = echo().await;
        links.identify(1, 0x2f);
        links.identify_process(0x2f, std::process::id());
        let round_trip = Duration::from_millis(100);
        let shape = Shape {
            bytes_per_second: 0,
            round_trip,
        };
        links.set_pair_shape([0, 1], shape);
        let address = ("127.0.0.1", links.port(0));
        let start = Instant::now();
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_u8(TLS_HANDSHAKE).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), TLS_HANDSHAKE);
        assert!(start.elapsed() >= 2 * round_trip);
        links.set_cuts([(Some(0x2f), 0, Cut::Reset)]);
        assert!(stream.read_u8().await.is_err());
    }

    #[tokio::test]
    async fn shape_adds_latency_and_shares_a_members_bandwidth() {
        let (links, mut stream) = echo().await;
        let round_trip = Duration::from_millis(200);
        links.set_shape(Shape {
            bytes_per_second: 1_000_000,
            round_trip,
        });
        // The member dials itself, so requests and responses share one link.
        links.identify(0, 0x1f);
        let sent = vec![7; 250_000];
        let mut echoed = vec![0; 250_000];
        let (mut read, mut write) = stream.split();
        let start = Instant::now();
        tokio::try_join!(write.write_all(&sent), read.read_exact(&mut echoed)).unwrap();
        assert!(start.elapsed() >= Duration::from_millis(500) + round_trip / 2);
        assert_eq!(echoed, sent);
        let start = Instant::now();
        write.write_all(b"x").await.unwrap();
        read.read_u8().await.unwrap();
        assert!(start.elapsed() >= round_trip);
    }

    #[tokio::test]
    async fn impairment_preserves_order_and_breaks_mid_chunk() {
        let (links, mut stream) = echo().await;
        links.set_impairment(Impairment {
            max_delay: Duration::from_millis(20),
            break_one_in: 0,
        });
        let sent: Vec<u8> = (0..100).collect();
        for byte in &sent {
            stream.write_all(&[*byte]).await.unwrap();
            tokio::task::yield_now().await;
        }
        let mut echoed = vec![0; sent.len()];
        stream.read_exact(&mut echoed).await.unwrap();
        assert_eq!(echoed, sent);
        links.set_impairment(Impairment {
            break_one_in: 1,
            ..Impairment::default()
        });
        stream.write_all(&sent).await.unwrap();
        // The server receives at most half of the bytes, and its echo may be lost.
        let mut echoed = Vec::new();
        let _ = stream.read_to_end(&mut echoed).await;
        assert!(echoed.len() <= sent.len() / 2, "{echoed:?}");
        assert!(links.broken_connections() > 0);
    }
}
