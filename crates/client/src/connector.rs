//! TLS connectors for [`crate::Endpoint::connect`].
//!
//! [`Tls::connector`] builds one from a client's settings. [`ClientTls::new`] also lets the caller
//! choose the TLS versions, the cipher suites and the allowed server names.

pub use tls::{
    ClientOptions, ClientStream, ClientTls, Error, HandshakeError, Material, NoObserver, Observer,
    Protocol, TlsFiles,
};

use crate::{ConfigError, Tls};

impl Tls {
    /// Loads the files and returns a connector for HTTP/1 requests to a member, such as for its
    /// metrics.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use stele_client::{Endpoint, Tls};
    ///
    /// let connector = Tls { ca_file: "ca.crt".into(), ..Tls::default() }.connector()?;
    /// let stream = Endpoint::parse("https://127.0.0.1:2379").connect(Some(&connector)).await?;
    /// # Ok(()) }
    /// ```
    pub fn connector(&self) -> Result<ClientTls, crate::Error> {
        self.load(ClientOptions::default())
    }

    /// Loads the files and returns a connector that negotiates HTTP/2.
    pub(crate) fn grpc_connector(&self) -> Result<ClientTls, crate::Error> {
        self.load(ClientOptions {
            http2: true,
            ..ClientOptions::default()
        })
    }

    fn load(&self, options: ClientOptions) -> Result<ClientTls, crate::Error> {
        let files = TlsFiles {
            cert: self.cert_file.clone(),
            key: self.key_file.clone(),
            trusted_ca: self.ca_file.clone(),
            insecure_skip_verify: self.insecure_skip_verify,
            ..TlsFiles::default()
        };
        let options = ClientOptions {
            strict: true,
            server_name: (!self.server_name.is_empty()).then(|| self.server_name.clone()),
            ..options
        };
        ClientTls::new(&files, &Protocol::default(), options)
            .map_err(|error| ConfigError::Tls(error.to_string()).into())
    }
}
