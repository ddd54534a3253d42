//! Asks a runner for a stack. A busy runner does not read its channel, so a thread listens on another socket.

use crate::platform::random::random_u64;
use crate::platform::stacks;
use hustings_core::proto::Message;
use hustings_core::proto::RunnerStack;
use std::io::{self, Read, Write};
use std::time::Duration;

/// Tells a runner its [`Address`].
pub(in crate::runner) const VARIABLE: &str = "HUSTINGS_STACK_SOCKET";
const PATIENCE: Duration = Duration::from_millis(800);
const MAX_ANSWER: u64 = 3 << 20;

/// Other users of the machine can see the name, but not the secret.
pub(in crate::runner) struct Address {
    name: String,
    secret: u64,
}

impl Address {
    pub(in crate::runner) fn new() -> Self {
        Address { name: format!("{:016x}", random_u64()), secret: random_u64() }
    }

    pub(in crate::runner) fn text(&self) -> String {
        format!("{} {}", self.name, self.secret)
    }

    /// The stack of the run `seq`; `None` if the runner does not answer in time.
    pub(in crate::runner) fn ask(&self, seq: u64, is_sample: bool) -> Option<RunnerStack> {
        let (mut stream, mut answer) = (stacks::connect(&self.name).ok()?, Vec::new());
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        stream
            .write_all([self.secret, seq, is_sample.into()].map(u64::to_le_bytes).as_flattened())
            .ok()?;
        stream.take(MAX_ANSWER).read_to_end(&mut answer).ok()?;
        RunnerStack::decode(&answer[..]).ok().filter(|stack| !stack.threads.is_empty())
    }
}

impl Drop for Address {
    fn drop(&mut self) {
        stacks::remove(&self.name);
    }
}

/// In a runner: answers its node from now on. `take` gets the arguments of [`Address::ask`].
pub fn serve(take: impl Fn(u64, bool) -> Option<RunnerStack> + Send + 'static) -> io::Result<()> {
    let address = std::env::var(VARIABLE).unwrap_or_default();
    let Some((name, secret)) = address.split_once(' ') else { return Ok(()) };
    let (listener, secret) = (stacks::listen(name)?, secret.parse::<u64>());
    let answer = move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let mut request = [[0; 8]; 3];
            let read = stream
                .set_read_timeout(Some(PATIENCE))
                .and_then(|()| stream.read_exact(request.as_flattened_mut()));
            let [given, seq, is_sample] = request.map(u64::from_le_bytes);
            if read.is_ok()
                && secret == Ok(given)
                && let Some(stack) = take(seq, is_sample > 0)
            {
                // The node may have given up.
                let _ = stream.write_all(&stack.encode_to_vec());
            }
            // A child that the task has just forked holds the socket too.
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
    };
    std::thread::Builder::new()
        .name("hustings-stack".into())
        .stack_size(256 << 10)
        .spawn(answer)
        .map(drop)
}
