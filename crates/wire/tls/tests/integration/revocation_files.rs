//! Revocation files with several lists: no list is ever left out silently.

use tls::{ClientTls, ServerTls, TlsFiles};

use crate::common::{Ca, Dir, client, handshake, server, to_pem};

/// One list that revokes Alice and one that revokes Bob, each in DER and PEM format.
struct Fixture {
    dir: Dir,
    ca: Ca,
    files: TlsFiles,
    first: (Vec<u8>, String),
    second: (Vec<u8>, String),
    /// Alice, Bob, and Carol, whom no list revokes.
    clients: [ClientTls; 3],
}

impl Fixture {
    fn new() -> Self {
        let dir = Dir::new();
        let ca = Ca::new("ca");
        let leaves = ["alice", "bob", "carol"].map(|name| (name, ca.issue(name, |_| {})));
        Self {
            files: TlsFiles {
                crl: dir.put("crl", ""),
                ..dir.trusting("server", &ca.server(), &ca)
            },
            first: ca.revoke(&[&leaves[0].1]),
            second: ca.revoke(&[&leaves[1].1]),
            clients: leaves.map(|(name, leaf)| client(&dir.trusting(name, &leaf, &ca))),
            dir,
            ca,
        }
    }

    fn start(&self, file: &[u8]) -> ServerTls {
        self.dir.put("crl", file);
        server(&self.files)
    }

    async fn admitted(&self, server: &ServerTls) -> [bool; 3] {
        let mut admitted = [false; 3];
        for (client, admitted) in self.clients.iter().zip(&mut admitted) {
            *admitted = handshake(server, client).await.server.is_ok();
        }
        admitted
    }

    /// Asserts that neither a starting listener nor a running one admits a client.
    async fn assert_malformed(&self, case: &str, file: &[u8]) {
        let running = self.start(&self.second.0);
        let starting = self.start(file);
        assert_eq!(self.admitted(&starting).await, [false; 3], "{case}");
        assert_eq!(self.admitted(&running).await, [false; 3], "{case}");
    }
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn prefixed(prefix: &str, text: &str) -> String {
    text.lines().flat_map(|line| [prefix, line, "\n"]).collect()
}

#[tokio::test]
async fn an_unrecognized_pem_list_makes_its_file_malformed() {
    let fixture = Fixture::new();
    let first = &fixture.first.1;
    let (der, pem) = &fixture.second;
    let content = pem.lines().filter(|line| !line.starts_with('-'));
    let content = content.collect::<Vec<_>>().join("\n") + "\n";
    for damaged in [
        pem.replace("X509 CRL", "X509\u{a0}CRL"),
        pem.replacen(' ', "\u{a0}", 1),
        pem.replace("BEGIN", "BE\u{200b}GIN"),
        prefixed("\u{200b}", pem),
        prefixed("> ", pem),
        pem.replace("-----", "\u{2014}\u{2013}"),
        pem.replace("-----", "----"),
        pem.replace("BEGIN", "BEGN"),
        pem.replace("END X", "EDN X"),
        pem.replace("X509 CRL", "x509 crl"),
        pem.replace("X509 CRL", "CERTIFICATE"),
        pem.replace('\n', " ") + "\n",
        pem.replace('\n', "\\n") + "\n",
        to_pem("PKCS7", &[&[0x30, 0x80], &der[..]].concat()),
        format!("# CA 2 {}\n", pem.replace('\n', " ")),
        format!("{{\"result\":\"{}\"}}\n", content.replace('\n', "")),
        content,
        format!("{}\n", &pem[..13]),
        format!("{}\n", &pem[..100]),
        format!("# CA 2{}\n", &pem[..30]),
        format!("# CA 2{}\n", &pem[..100]),
        pem[pem.len() - 30..].to_owned(),
    ] {
        for file in [format!("{first}{damaged}"), format!("{damaged}{first}")] {
            fixture.assert_malformed(&file, file.as_bytes()).await;
        }
    }
}

#[tokio::test]
async fn zeroed_or_binary_parts_make_a_file_malformed() {
    let fixture = Fixture::new();
    let (der, pem) = &fixture.first;
    let (bob_der, bob_pem) = &fixture.second;
    let marked = utf16(&format!("\u{feff}{pem}"));
    let unmarked = utf16(bob_pem);
    let pem = pem.as_bytes();
    let bob_pem = bob_pem.as_bytes();
    let zeros = &[0; 300][..];
    let cases: [(&str, &[&[u8]]); 17] = [
        ("empty", &[]),
        ("zeros", &[zeros]),
        ("PEM and zeros", &[pem, zeros]),
        ("zeros and PEM", &[zeros, b"\n", pem]),
        ("zeroed marker", &[pem, &zeros[..5], &bob_pem[5..]]),
        ("UTF-16 and zeros", &[&marked, zeros]),
        ("UTF-16 without a mark", &[pem, &unmarked]),
        ("UTF-16 and UTF-8", &[&marked, bob_pem]),
        ("UTF-8 and UTF-16", &[bob_pem, &marked]),
        ("PEM and DER", &[pem, bob_der]),
        ("DER and PEM", &[der, bob_pem]),
        ("DER and damaged PEM", &[der, &bob_pem[3..]]),
        ("DER and erased bytes", &[der, &[0xff; 300]]),
        ("zeros between DER", &[der, &[0], bob_der]),
        ("text between DER", &[der, b"# CA 2\n", bob_der]),
        ("zeroed tag", &[der, &[0], &bob_der[1..]]),
        ("cut DER", &[der, &bob_der[..100]]),
    ];
    for (case, parts) in cases {
        fixture.assert_malformed(case, &parts.concat()).await;
    }
}

/// Go takes zeroed entries for an unknown field, and the list for an empty one.
#[tokio::test]
async fn no_zeroed_range_of_a_list_admits_its_client() {
    let fixture = Fixture::new();
    let first = &fixture.first.0;
    let second = &fixture.second.0;
    for start in 0..second.len() {
        let mut damaged = second.clone();
        damaged[start..second.len().min(start + 32)].fill(0);
        let server = fixture.start(&[&first[..], &damaged].concat());
        let bob = handshake(&server, &fixture.clients[1]).await;
        assert!(bob.server.is_err(), "zeros from byte {start}");
    }
}

#[tokio::test]
async fn notes_and_other_blocks_may_surround_the_lists() {
    let fixture = Fixture::new();
    let (der, pem) = &fixture.first;
    let (bob_der, bob_pem) = &fixture.second;
    let carol = fixture.ca.revoke(&[&fixture.ca.issue("carol", |_| {})]).1;
    let notes = format!(
        "Certificate Revocation List (CRL):\n  X509v3 CRL Number:\n    7\n-----\nZ\u{fc}rich {}\n\
         URI:http://crl.example/{}\n# A list starts with -----BEGIN X509 CRL-----\n",
        "9f".repeat(32),
        "Path".repeat(20)
    );
    let texts = [
        format!("{}{bob_pem}", pem.trim_end()),
        format!("{pem}{}", prefixed("  ", bob_pem)),
        format!("{pem}{}", prefixed("\t", bob_pem)),
        format!("{pem}# CA 2{bob_pem}"),
        format!("{notes}{pem}{notes}{bob_pem}"),
        format!("{pem}{}{bob_pem}", fixture.ca.pem()),
        format!("{pem}{}{bob_pem}", prefixed("# ", &carol)),
        format!("{pem}{bob_pem}{}", prefixed("//", &carol)),
        format!("{pem}{bob_pem}{}", prefixed("REM ", &carol)),
        format!(
            "Begin X509 CRL of CA 1\n{pem}{bob_pem}sha384: {}\n",
            "MIxy".repeat(16)
        ),
        format!("\u{feff}{pem}\u{feff}{bob_pem}\0").replace('\n', "\r\n"),
    ];
    let certificate = go_compat::pem::blocks(&fixture.ca.pem());
    let others = [
        utf16(&format!("\u{feff}{pem}{bob_pem}")),
        [der, &b"\n"[..], bob_der, b"\0"].concat(),
        [der, bob_der, &b"\n01 Jan 2027, a Friday\n"[..]].concat(),
        [der, bob_der, &[0; 300][..]].concat(),
        [der, &certificate[0].der[..], bob_der].concat(),
    ];
    for file in texts.map(String::into_bytes).into_iter().chain(others) {
        let admitted = fixture.admitted(&fixture.start(&file)).await;
        let text = String::from_utf8_lossy(&file);
        assert_eq!(admitted, [false, false, true], "{text}");
    }
}
