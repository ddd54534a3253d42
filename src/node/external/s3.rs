//! Connects to S3 as the variables `AWS_*` say.

use super::objects::StoreError;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{Certificate, ClientConfigKey, ClientOptions, RetryConfig, RetryError};
use std::error::Error;
use std::time::Duration;

/// The sets of variables that give credentials. With a part of one, the library asks for the machine's role.
const CREDENTIALS: [&[&str]; 4] = [
    &["AWS_ACCESS_KEY_ID"],
    &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
    &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];
pub(super) const HOW_TO_LOG_IN: &str = "\
    set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for each node, \
     and AWS_REGION or AWS_ENDPOINT_URL";

const WRONG_CREDENTIALS: &str = "the credentials are wrong or lack a permission";
const EXPIRED: &str =
    "the credentials have expired; restart the nodes with new ones, or give them a role";
const WRONG_CLOCK: &str = "the clocks of this machine and of the server differ; set the wrong one";
const UNTRUSTED: &str = "AWS_CA_BUNDLE or SSL_CERT_FILE names the file of a private authority";

/// False if only the role of a cloud machine could give access.
pub(super) fn has_credentials() -> bool {
    CREDENTIALS.iter().any(|names| names.iter().all(|name| is_set(name)))
}

fn is_set(name: &str) -> bool {
    std::env::var(name).is_ok()
}

/// Says which variable is missing from a set.
fn incomplete_credentials() -> Option<String> {
    let names = CREDENTIALS.iter().find(|names| is_set(names[0]))?;
    Some(format!("{} needs {}", names[0], names.iter().find(|name| !is_set(name))?))
}

/// The certificates in the file that `AWS_CA_BUNDLE` names.
fn private_authorities() -> Result<Vec<Certificate>, String> {
    let Some(path) = std::env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty()) else {
        return Ok(Vec::new());
    };
    let problem = |what: String| format!("AWS_CA_BUNDLE names {}: {what}", path.display());
    let content = std::fs::read(&path).map_err(|error| problem(error.to_string()))?;
    let found = Certificate::from_pem_bundle(&content).ok().filter(|all| !all.is_empty());
    found.ok_or_else(|| problem("it has no certificate in the format PEM".to_owned()))
}

/// The builder takes certificates only with options that replace those which it has read from the variables.
fn client_options() -> ClientOptions {
    let mut options = ClientOptions::new();
    for (name, value) in std::env::vars_os() {
        if let (Some(name), Some(value)) = (name.to_str(), value.to_str())
            && name.starts_with("AWS_")
            && let Ok(AmazonS3ConfigKey::Client(key)) = name.to_ascii_lowercase().parse()
        {
            options = options.with_config(key, value);
        }
    }
    // A bad file is reported when the server's certificate is refused, since the server may not need it.
    let authorities = private_authorities().unwrap_or_default();
    authorities.into_iter().fold(options, ClientOptions::with_root_certificate)
}

pub(super) fn connect(bucket: &str) -> Result<AmazonS3, StoreError> {
    let has_no_role =
        std::env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|it| it.eq_ignore_ascii_case("true"));
    if has_no_role && !has_credentials() {
        let remedy = incomplete_credentials().unwrap_or_else(|| HOW_TO_LOG_IN.to_owned());
        return Err(StoreError::Refused(format!("there are no credentials; {remedy}")));
    }
    // An error means that it is installed already.
    let _ = std::sync::Arc::unwrap_or_clone(crate::tls::provider()).install_default();
    // Longer outages are reported, and waited out by the caller.
    let retry =
        RetryConfig { max_retries: 2, retry_timeout: Duration::from_secs(2), ..Default::default() };
    AmazonS3Builder::from_env()
        .with_client_options(client_options())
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

/// The status of the server's answer, and the code in its body.
fn answer_in<'a>(error: &'a (dyn Error + 'static)) -> Option<(u16, Option<&'a str>)> {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let answer = causes.find_map(|cause| cause.downcast_ref::<RetryError>())?;
    Some((answer.status()?.as_u16(), answer.body().and_then(code_in)))
}

fn code_in(body: &str) -> Option<&str> {
    Some(body.split_once("<Code>")?.1.split_once('<')?.0)
}

/// True if the server has refused a request for another reason than a missing object.
pub(super) fn is_refusal(error: &object_store::Error) -> bool {
    matches!(answer_in(error), Some((400..=403, _)))
}

/// Adds the remedy to an error. The code decides, since servers also answer 403 for a full bucket or a wrong clock.
pub(super) fn explain(error: &object_store::Error) -> StoreError {
    let text = describe(error);
    let remedy = match answer_in(error) {
        Some((_, Some("ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired"))) => {
            EXPIRED.to_owned()
        }
        Some((_, Some("RequestTimeTooSkewed" | "RequestExpired"))) => WRONG_CLOCK.to_owned(),
        // Wrong keys have codes of their own. This one may pass without a change on the node.
        Some((403, Some("AccessDenied"))) => {
            format!("{WRONG_CREDENTIALS}, or a policy or limit of the bucket forbids the request")
        }
        Some((401, _))
        | Some((
            _,
            Some(
                "InvalidAccessKeyId"
                | "SignatureDoesNotMatch"
                | "InvalidSecurity"
                | "InvalidTokenId"
                | "InvalidToken",
            ),
        )) => return StoreError::Refused(format!("{text}; {WRONG_CREDENTIALS}")),
        None if text.contains("invalid peer certificate") => {
            private_authorities().err().unwrap_or_else(|| UNTRUSTED.to_owned())
        }
        _ => match incomplete_credentials().filter(|_| !has_credentials()) {
            Some(problem) => problem,
            None => return StoreError::Failed(text),
        },
    };
    StoreError::Failed(format!("{text}; {remedy}"))
}

/// True if [`explain`] has added a remedy to the text.
pub(super) fn has_remedy(text: &str) -> bool {
    text.contains("; ")
}

/// The innermost cause. Of a server's answer only status and code are kept, since the rest may repeat credentials.
pub(super) fn describe(error: &(dyn Error + 'static)) -> String {
    let text = crate::net::describe(error);
    let Some(answer) = text.strip_prefix("Server returned ") else { return text };
    let status = answer.trim_start_matches("non-2xx status code: ").split(':').next().unwrap_or("");
    let code = code_in(answer).map_or(String::new(), |code| format!(" ({code})"));
    format!("the server answers {status}{code}")
}
