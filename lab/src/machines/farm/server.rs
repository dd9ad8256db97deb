//! A small web server for farms on machines without nginx: one thread per connection.

use std::{
    fs::File,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    sync::Arc,
};

/// The hidden command that runs it.
pub const COMMAND: &str = "lab-web";

/// Answers every request with `name` until the process is killed, and adds what was asked for to
/// the file `notes`, a line each.
///
/// # Errors
/// The port or the file cannot be had.
pub fn serve(name: &str, address: SocketAddr, notes: Option<&Path>) -> std::io::Result<()> {
    let length = name.len() + 1;
    let answer: Arc<str> =
        format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{name}\n").into();
    let notes = notes.map(|path| File::options().create(true).append(true).open(path));
    let notes = notes.transpose()?.map(Arc::new);
    for client in TcpListener::bind(address)?.incoming() {
        let (client, answer, notes) = (client?, Arc::clone(&answer), notes.clone());
        std::thread::Builder::new().stack_size(128 * 1024).spawn(move || {
            // An error means that the client went away, which ends this connection only.
            let _ = converse(&client, &answer, notes.as_deref());
        })?;
    }
    Ok(())
}

fn converse(client: &TcpStream, answer: &str, notes: Option<&File>) -> std::io::Result<()> {
    let mut asked = String::new();
    for line in BufReader::new(client).lines() {
        let line = line?;
        if !line.is_empty() {
            if asked.is_empty() {
                asked = line;
            }
            continue;
        }
        if let Some(mut notes) = notes {
            // The line is `GET PATH HTTP/1.1`. One write per note, because other threads append
            // too.
            let path = asked.split(' ').nth(1).unwrap_or_default();
            notes.write_all(format!("{path}\n").as_bytes())?;
        }
        asked.clear();
        (&*client).write_all(answer.as_bytes())?;
    }
    Ok(())
}
