//! The configuration of the S3 client, from the URL and the environment.

use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::S3;
use super::credentials::Credentials;
use super::guards::{self, MAX_SETTING_BYTES, MetadataConnector, check_url};
use crate::Error;

/// Timeout of one request. A piece must be transferred within it.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// A request that has taken this long is not retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Retries of a writer's request. The writer repeats the step anyway, and reports the failure.
const WRITER_RETRIES: usize = 2;
/// Retries of a reader's request.
const READER_RETRIES: usize = 6;

/// The variables that are passed to `object_store` as they are.
const OPTIONS: [&str; 5] = [
    "AWS_CHECKSUM_ALGORITHM",
    "AWS_REQUEST_PAYER",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SSE_KMS_KEY_ID",
    "AWS_VIRTUAL_HOSTED_STYLE_REQUEST",
];
/// The variables of [`Credentials::WebIdentity`].
const WEB_IDENTITY: [&str; 4] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
];
/// The variables of [`Credentials::Instance`] in a container.
const CONTAINER: [&str; 3] = [
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

impl S3 {
    /// Returns the first of these variables that is set.
    fn variable(&self, names: &[&str]) -> Option<&str> {
        let mut values = names.iter().filter_map(|name| self.variables.get(*name));
        values.next().map(String::as_str)
    }

    pub(super) fn builder(&self, credentials: &Credentials) -> Result<AmazonS3Builder, Error> {
        let (endpoint, region) = (self.endpoint()?, self.region()?);
        self.check_bucket_urls(endpoint, region)?;
        let is_plain = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));
        // A minimal image has no CA certificates, and loading them would fail.
        let needs_no_tls = is_plain && matches!(credentials, Credentials::Key(_));
        let options = self
            .client_options()?
            .with_no_system_certificates(needs_no_tls);
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket.name)
            .with_region(region)
            // The library panics if the response to a bulk deletion names an unexpected key.
            .with_disable_bulk_delete(true)
            .with_client_options(options.with_allow_http(is_plain))
            .with_retry(RetryConfig {
                max_retries: if self.is_writer {
                    WRITER_RETRIES
                } else {
                    READER_RETRIES
                },
                retry_timeout: RETRY_TIMEOUT,
                ..RetryConfig::default()
            });
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        let mut passed = OPTIONS.to_vec();
        match credentials {
            Credentials::Key(key) => {
                builder = builder
                    .with_access_key_id(&key.id)
                    .with_secret_access_key(&key.secret);
                if let Some(token) = &key.token {
                    builder = builder.with_token(token);
                }
            }
            Credentials::WebIdentity => passed.extend(WEB_IDENTITY),
            Credentials::Instance => {
                passed.extend(CONTAINER);
                builder = builder.with_http_connector(MetadataConnector);
                let name = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
                if let Some(endpoint) = self.variable(&[name]) {
                    check_url(name, endpoint)?;
                    builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
                }
            }
        }
        for name in passed {
            let key = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>();
            if let (Ok(key), Some(value)) = (key, self.variable(&[name])) {
                check_variable(name, value)?;
                builder = builder.with_config(key, value);
            }
        }
        Ok(builder)
    }

    /// Checks the URLs that the library forms from the bucket's name and the region.
    fn check_bucket_urls(&self, endpoint: Option<&str>, region: &str) -> Result<(), Error> {
        let name = &self.bucket.name;
        let is_virtual = self
            .variable(&["AWS_VIRTUAL_HOSTED_STYLE_REQUEST"])
            .is_some();
        let url = match endpoint {
            Some(endpoint) => format!("{}/{name}", endpoint.trim_end_matches('/')),
            None if is_virtual => format!("https://{name}.s3.{region}.amazonaws.com"),
            None => format!("https://s3.{region}.amazonaws.com/{name}"),
        };
        check_url("the URL of the S3 bucket", &url)?;
        check_url(
            "the URL of the region",
            &format!("https://sts.{region}.amazonaws.com"),
        )
    }

    /// Returns the endpoint, or `None` for that of AWS.
    fn endpoint(&self) -> Result<Option<&str>, Error> {
        let variable = self.variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]);
        let Some(endpoint) = self.bucket.endpoint.as_deref().or(variable) else {
            return Ok(None);
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._:/[]".contains(c);
        if check_url("", endpoint).is_err() || !endpoint.chars().all(is_plain) {
            let advice = "the S3 endpoint must be a URL such as https://s3.example.com:9000";
            return Err(Error::Config(advice.to_owned()));
        }
        let allows_http = self
            .variable(&["AWS_ALLOW_HTTP"])
            .and_then(go_compat::parse_bool);
        if endpoint.starts_with("http://") && allows_http != Some(true) {
            let advice = "the S3 endpoint does not use TLS; set AWS_ALLOW_HTTP=true to allow that";
            return Err(Error::Config(advice.to_owned()));
        }
        Ok(Some(endpoint))
    }

    fn region(&self) -> Result<&str, Error> {
        let variable = self.variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = self
            .bucket
            .region
            .as_deref()
            .or(variable)
            .unwrap_or("us-east-1");
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        if region.is_empty() || !region.chars().all(is_valid) {
            return Err(Error::Config("invalid S3 region".to_owned()));
        }
        Ok(region)
    }

    fn client_options(&self) -> Result<ClientOptions, Error> {
        let options = ClientOptions::new().with_timeout(REQUEST_TIMEOUT);
        let Some(path) = self.variable(&["AWS_CA_BUNDLE"]) else {
            return Ok(options);
        };
        let invalid = |reason: String| Error::Config(format!("AWS_CA_BUNDLE {path}: {reason}"));
        let pem = std::fs::read(path).map_err(|error| invalid(go_compat::os_error(&error)))?;
        let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
        if certificates.is_empty() {
            return Err(invalid("no valid certificate".to_owned()));
        }
        Ok(certificates
            .into_iter()
            .fold(options, ClientOptions::with_root_certificate))
    }

    /// Checks the files that the library reads for each new temporary key.
    pub(super) fn check_token_files(&self, credentials: &Credentials) -> Result<(), Error> {
        let (name, is_header) = match credentials {
            Credentials::Key(_) => return Ok(()),
            Credentials::WebIdentity => ("AWS_WEB_IDENTITY_TOKEN_FILE", false),
            Credentials::Instance => ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", true),
        };
        self.variable(&[name]).map_or(Ok(()), |path| {
            guards::check_token_file(name, path, is_header)
        })
    }
}

/// Checks a variable that is passed to the library.
fn check_variable(name: &str, value: &str) -> Result<(), Error> {
    match name {
        "AWS_ENDPOINT_URL_STS" | "AWS_CONTAINER_CREDENTIALS_FULL_URI" => check_url(name, value),
        // The library appends it to the address of the container's metadata service.
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI" if value.starts_with('/') => {
            check_url(name, &format!("http://localhost{value}"))
        }
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI" => {
            Err(Error::Config(format!("{name} must start with '/'")))
        }
        _ if value.len() > MAX_SETTING_BYTES => Err(Error::Config(format!("{name} is too long"))),
        _ => Ok(()),
    }
}
