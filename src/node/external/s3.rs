//! Connects to S3 as the variables `AWS_*` say.

use super::objects::StoreError;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{ClientConfigKey, RetryConfig};
use std::time::Duration;

const CREDENTIALS: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
];
pub(super) const HOW_TO_LOG_IN: &str = "\
    set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for each node, \
     and AWS_REGION or AWS_ENDPOINT_URL";

/// False if only the role of a cloud machine could give access.
pub(super) fn has_credentials() -> bool {
    CREDENTIALS.iter().any(|name| std::env::var_os(name).is_some())
}

pub(super) fn connect(bucket: &str) -> Result<AmazonS3, StoreError> {
    let has_no_role =
        std::env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|it| it.eq_ignore_ascii_case("true"));
    if has_no_role && !has_credentials() {
        return Err(StoreError::Refused(format!("there are no credentials; {HOW_TO_LOG_IN}")));
    }
    // An error means that it is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // Longer outages are reported, and waited out by the caller.
    let retry =
        RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(2), ..Default::default() };
    AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_retry(retry)
        // Only an endpoint that the user gives can be plain HTTP.
        .with_allow_http(true)
        .with_disable_bulk_delete(true)
        // The caller limits the time for each piece, which suits any size.
        .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), "24h")
        .build()
        .map_err(|error| StoreError::Refused(format!("{}; {HOW_TO_LOG_IN}", describe(&error))))
}

/// The innermost cause. Of a server's answer only status and code are kept, since the rest may repeat credentials.
pub(super) fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    let text = crate::net::describe(error);
    let Some(answer) = text.strip_prefix("Server returned ") else { return text };
    let status = answer.trim_start_matches("non-2xx status code: ").split(':').next().unwrap_or("");
    let code = answer.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<'));
    format!(
        "the server answers {status}{}",
        code.map_or(String::new(), |(code, _)| format!(" ({code})"))
    )
}
