//! Gets a certificate for a new node that has a token.

use super::dialling::{self, Dialler};
use super::socket::distrust_in;
use crate::net::address;
use crate::proto as pb;
use crate::proto::enrolment_service_client::EnrolmentServiceClient;
use crate::tls::enrolment::{Applicant, client_config};
use crate::tls::tokens::Token;
use hustings_core::error::{Error, Result};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

/// Timeout of one attempt.
const CALL: Duration = Duration::from_secs(5);
/// Number of attempts and the pause between them, if the other node is busy or does not listen yet.
const ROUNDS: u32 = 10;
const ROUND: Duration = Duration::from_secs(1);

/// Gets the certificate for the node `name` from `address`, and writes the key, the certificate and the authority's
/// certificate to `out`. If `name` is empty, the token decides the name.
pub async fn enrol(address: &str, token: &str, name: &str, out: &Path) -> Result<()> {
    let (token, address) = (Token::parse(token)?, address::check(address)?);
    let applicant = Applicant::new()?;
    let dialler = Dialler::fixed(Arc::new(client_config(&token)?));
    let endpoint = dialling::endpoint(&address)
        .map_err(|e| Error::config("enrol", format!("{address}: {e}")))?
        .connect_timeout(CALL);
    let mut last = String::new();
    for round in 0..ROUNDS {
        if round > 0 {
            tokio::time::sleep(ROUND).await;
        }
        let request = pb::EnrolRequest {
            token_id: token.id.to_vec().into(),
            secret: token.secret().to_vec().into(),
            public_key: applicant.public_key().into(),
            name: name.to_owned(),
        };
        let mut desk = EnrolmentServiceClient::new(dialler.lazily(&endpoint));
        match tokio::time::timeout(CALL, desk.enrol(request)).await {
            Ok(Ok(answer)) => {
                let answer = answer.into_inner();
                return applicant.accept(&token, &answer.certificate, &answer.authority, out);
            }
            Ok(Err(status)) => last = refused(&address, &status)?,
            Err(_) => last = format!("no answer within {CALL:?}"),
        }
    }
    Err(Error::NoQuorum { detail: format!("{address} gives no certificate: {last}") })
}

/// Returns the problem if another attempt may help, otherwise an error.
fn refused(address: &str, status: &Status) -> Result<String> {
    let problem = crate::net::describe(status);
    match status.code() {
        Code::Unauthenticated | Code::InvalidArgument | Code::FailedPrecondition => {
            Err(Error::Auth { problem })
        }
        _ if distrust_in(&problem).is_some() => {
            let why = "whoever answers there is not of the cluster that the token is for";
            Err(Error::Auth { problem: format!("{address}: {why} ({problem})") })
        }
        _ => Ok(problem),
    }
}
