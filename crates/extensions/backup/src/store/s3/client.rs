//! The configuration of the S3 client, from the URL and the environment.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{ClientOptions, RetryConfig};
use url::{Host, Url};

use super::connector::Connector;
use super::credentials::Credentials;
use super::guards::{self, MAX_SETTING_BYTES, check_url};
use super::{RETRY_TIMEOUT, S3};
use crate::Error;

/// Retries of a writer's request, unless the store is only busy. The writer repeats the step anyway,
/// and reports the failure.
const WRITER_RETRIES: usize = 2;
/// Retries of a reader's request, unless the store is only busy.
const READER_RETRIES: usize = 6;

/// The variables that are passed to `object_store` as they are.
const OPTIONS: [&str; 4] = [
    "AWS_CHECKSUM_ALGORITHM",
    "AWS_REQUEST_PAYER",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SSE_KMS_KEY_ID",
];
/// The variables of [`Credentials::WebIdentity`].
const WEB_IDENTITY: [&str; 3] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
];
/// The variables of [`Credentials::Instance`] in a container.
const CONTAINER: [&str; 3] = [
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// The domains of the AWS partitions that are not below `amazonaws.com`, by the start of a region.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// Where requests go, and how they are signed.
pub(super) struct Target {
    /// The URL of the bucket, without a trailing slash.
    pub url: String,
    pub region: String,
    pub is_requester_paying: bool,
}

impl Target {
    pub fn client_options(&self) -> ClientOptions {
        ClientOptions::new().with_allow_http(self.url.starts_with("http://"))
    }
}

impl S3 {
    /// Returns the first of these variables that is set.
    fn variable(&self, names: &[&str]) -> Option<&str> {
        let mut values = names.iter().filter_map(|name| self.variables.get(*name));
        values.next().map(String::as_str)
    }

    pub(super) fn retries(&self) -> usize {
        if self.is_writer {
            WRITER_RETRIES
        } else {
            READER_RETRIES
        }
    }

    pub(super) fn builder(
        &self,
        target: &Target,
        connector: &Connector,
        credentials: &Credentials,
    ) -> Result<AmazonS3Builder, Error> {
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&self.bucket.name)
            .with_region(&target.region)
            // In this style the library takes the endpoint as the URL of the bucket.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(&target.url)
            // The library panics if the response to a bulk deletion names an unexpected key.
            .with_disable_bulk_delete(true)
            .with_client_options(target.client_options())
            .with_http_connector(connector.clone())
            .with_retry(RetryConfig {
                max_retries: self.retries(),
                retry_timeout: RETRY_TIMEOUT,
                ..RetryConfig::default()
            });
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
            Credentials::WebIdentity => {
                passed.extend(WEB_IDENTITY);
                let sts = self.sts_endpoint(&target.region)?;
                let mut connector = connector.clone();
                connector.allows_http = sts.starts_with("http://");
                builder = builder.with_http_connector(connector);
                builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, sts);
            }
            Credentials::Instance => {
                passed.extend(CONTAINER);
                self.check_container_token()?;
                // Without a token file, the library would ignore the container's URI and use the
                // role of the machine. An empty file asks that URI without a token.
                let token_file = AmazonS3ConfigKey::ContainerAuthorizationTokenFile;
                builder = builder.with_config(token_file, "/dev/null");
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

    /// Fails if the container's token is only in a variable, which the library cannot send.
    fn check_container_token(&self) -> Result<(), Error> {
        let [has_relative_uri, has_full_uri, has_file] =
            CONTAINER.map(|name| self.variable(&[name]).is_some());
        let name = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
        if has_full_uri && !has_relative_uri && !has_file && self.variable(&[name]).is_some() {
            return Err(Error::Config(format!(
                "{name} is not supported; write the token to a file, and set {name}_FILE"
            )));
        }
        Ok(())
    }

    pub(super) fn target(&self) -> Result<Target, Error> {
        let endpoint = self.endpoint()?;
        let region = self.region()?;
        let name = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";
        let is_virtual = self.variable(&[name]).map_or(Some(false), parse_switch);
        let is_virtual =
            is_virtual.ok_or_else(|| Error::Config(format!("{name} must be true or false")))?;
        let bucket = &self.bucket.name;
        let url = match endpoint.map(|endpoint| endpoint.trim_end_matches('/')) {
            Some(endpoint) if is_virtual => virtual_hosted_url(endpoint, bucket),
            Some(endpoint) => format!("{endpoint}/{bucket}"),
            None if is_virtual => format!("https://{bucket}.{}", aws_host("s3", region)),
            None => format!("https://{}/{bucket}", aws_host("s3", region)),
        };
        check_url("the URL of the S3 bucket", &url)?;
        let sts = format!("https://{}", aws_host("sts", region));
        check_url("the URL of the region", &sts)?;
        let pays =
            |text: &str| text.eq_ignore_ascii_case("requester") || parse_switch(text) == Some(true);
        Ok(Target {
            url,
            region: region.to_owned(),
            is_requester_paying: self.variable(&["AWS_REQUEST_PAYER"]).is_some_and(pays),
        })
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
        self.check_tls("S3", endpoint)?;
        Ok(Some(endpoint))
    }

    /// Returns where a web identity is exchanged for keys. As in AWS's own tools, the variable for
    /// the service precedes that for all services.
    fn sts_endpoint(&self, region: &str) -> Result<String, Error> {
        for name in ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"] {
            if let Some(endpoint) = self.variable(&[name]) {
                check_url(name, endpoint)?;
                self.check_tls("STS", endpoint)?;
                return Ok(endpoint.to_owned());
            }
        }
        Ok(format!("https://{}", aws_host("sts", region)))
    }

    /// Fails if a service's endpoint has no TLS, unless the operator has allowed that.
    fn check_tls(&self, service: &str, endpoint: &str) -> Result<(), Error> {
        let allows_http = self
            .variable(&["AWS_ALLOW_HTTP"])
            .and_then(go_compat::parse_bool);
        if endpoint.starts_with("http://") && allows_http != Some(true) {
            return Err(Error::Config(format!(
                "the {service} endpoint does not use TLS; set AWS_ALLOW_HTTP=true to allow that"
            )));
        }
        Ok(())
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

    pub(super) fn connector(&self, credentials: &Credentials) -> Result<Connector, Error> {
        let tls = tls::https_config(self.variable(&["AWS_CA_BUNDLE"]));
        Ok(Connector {
            tls: tls.map_err(|error| Error::Config(format!("AWS_CA_BUNDLE: {error}")))?,
            allows_http: false,
            has_token: !matches!(credentials, Credentials::Key(key) if key.token.is_none()),
            transferred: Arc::clone(&self.transferred),
        })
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

/// Returns the host of an AWS service in a region.
fn aws_host(service: &str, region: &str) -> String {
    let partition = PARTITIONS.iter().find(|it| region.starts_with(it.0));
    let domain = partition.map_or("amazonaws.com", |it| it.1);
    format!("{service}.{region}.{domain}")
}

/// Parses a boolean as the library does.
fn parse_switch(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "true" | "on" | "yes" | "y" => Some(true),
        "0" | "false" | "off" | "no" | "n" => Some(false),
        _ => None,
    }
}

/// Returns the URL of a bucket in virtual-hosted style. The endpoint may already name the bucket.
fn virtual_hosted_url(endpoint: &str, bucket: &str) -> String {
    let url = Url::parse(endpoint).ok();
    let Some(url) = url.filter(|url| !url.path().ends_with(&format!("/{bucket}"))) else {
        return endpoint.to_owned();
    };
    match url.host() {
        Some(Host::Domain(host)) if format!("{host}.").starts_with(&format!("{bucket}.")) => {
            endpoint.to_owned()
        }
        Some(Host::Domain(_)) => endpoint.replacen("://", &format!("://{bucket}."), 1),
        // An IP address has no subdomains.
        _ => format!("{endpoint}/{bucket}"),
    }
}

/// Checks a variable that is passed to the library.
fn check_variable(name: &str, value: &str) -> Result<(), Error> {
    match name {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => check_url(name, value),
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

#[cfg(test)]
mod tests {
    use super::{aws_host, virtual_hosted_url};

    #[test]
    fn host_is_in_the_domain_of_the_regions_partition() {
        for (region, host) in [
            ("eu-west-1", "s3.eu-west-1.amazonaws.com"),
            ("us-gov-west-1", "s3.us-gov-west-1.amazonaws.com"),
            ("cn-north-1", "s3.cn-north-1.amazonaws.com.cn"),
            ("eusc-de-east-1", "s3.eusc-de-east-1.amazonaws.eu"),
        ] {
            assert_eq!(aws_host("s3", region), host);
        }
    }

    #[test]
    fn virtual_hosted_style_names_the_bucket_exactly_once() {
        for (endpoint, url) in [
            ("https://s3.test:9000", "https://data.s3.test:9000"),
            ("https://database.test", "https://data.database.test"),
            ("https://data.s3.test", "https://data.s3.test"),
            ("https://s3.test/data", "https://s3.test/data"),
            ("http://127.0.0.1:9000", "http://127.0.0.1:9000/data"),
            ("http://[::1]", "http://[::1]/data"),
        ] {
            assert_eq!(virtual_hosted_url(endpoint, "data"), url);
        }
    }
}
