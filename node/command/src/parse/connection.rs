//! Commands for the client connection, except `CLIENT …`.

use scatterhoard_resp::Protocol;

use super::{Options, Parsed, Request, client::valid_name, is_option, session, table};
use crate::{
    CommandError, Credentials, Hello, SessionCommand,
    error::{ECHO_CHARS_MAX, printable},
    number,
};

table! { Connection;
    ping "[message]" [Fast] "1.0.0" "Checks the connection"
        tips request_policy:all_shards response_policy:all_succeeded;
    echo "message" [Loading Stale Fast] "1.0.0" "Returns the message";
    hello "[protover [AUTH username password] [SETNAME clientname]]" [NoScript Loading Stale Fast NoAuth AllowBusy]
        "6.0.0" "Selects the protocol version";
    auth "[username] password" [NoScript Loading Stale Fast NoAuth AllowBusy] "1.0.0" "Authenticates the connection";
    select "index" [Loading Stale Fast] "1.0.0" "Selects a database: 0 to 15";
    quit [NoScript Loading Stale Fast NoAuth AllowBusy] "1.0.0" "Closes the connection" arity -1;
    reset [NoScript Loading Stale Fast NoAuth AllowBusy] "6.2.0" "Resets the connection to its initial state";
}

parsers! { request;
    echo => session(SessionCommand::Echo { message: request.word(1) });
    select => session(SessionCommand::Select { database: number::int32(request.word(1))? });
    quit => session(SessionCommand::Quit);
    reset => session(SessionCommand::Reset);
}

fn ping(request: Request<'_>) -> Parsed<'_> {
    match request.len() {
        1 => session(SessionCommand::Ping { message: None }),
        2 => session(SessionCommand::Ping { message: Some(request.word(1)) }),
        _ => Err(CommandError::WrongArity(request.spec.name)),
    }
}

fn hello(request: Request<'_>) -> Parsed<'_> {
    let mut hello = Hello::default();
    let mut options = request.options_from(1);
    if let Some(word) = options.next() {
        hello.version = Some(protocol(word)?);
    }
    while let Some(word) = options.next() {
        if let Err(error) = hello_option(&mut hello, word, &mut options) {
            if hello.credentials.is_none() {
                return Err(error);
            }
            hello.option_error = Some(error);
            break;
        }
    }
    session(SessionCommand::Hello(hello))
}

fn protocol(word: &[u8]) -> Result<Protocol, CommandError> {
    match number::integer(word) {
        None => Err(CommandError::ProtocolNotAnInteger),
        Some(2) => Ok(Protocol::Resp2),
        Some(3) => Ok(Protocol::Resp3),
        Some(_) => Err(CommandError::ProtocolUnsupported),
    }
}

fn hello_option<'a>(
    hello: &mut Hello<'a>,
    word: &'a [u8],
    options: &mut Options<'a>,
) -> Result<(), CommandError> {
    let bad = || CommandError::HelloOption(printable(word, ECHO_CHARS_MAX));
    if is_option(word, "AUTH") {
        let (user, password) = options.next().zip(options.next()).ok_or_else(bad)?;
        hello.credentials = Some(Credentials { user: Some(user), password });
    } else if is_option(word, "SETNAME") {
        let name = options.next().ok_or_else(bad)?;
        hello.name = Some(valid_name(name)?);
    } else {
        return Err(bad());
    }
    Ok(())
}

fn auth(request: Request<'_>) -> Parsed<'_> {
    match request.len() {
        2 => session(SessionCommand::Auth(Credentials { user: None, password: request.word(1) })),
        3 => {
            let (user, password) = (Some(request.word(1)), request.word(2));
            session(SessionCommand::Auth(Credentials { user, password }))
        }
        _ => Err(CommandError::Syntax),
    }
}
