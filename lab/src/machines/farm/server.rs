//! A small web server for farms on hosts without nginx. It uses one thread per connection.

use std::{
    fs::File,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    sync::Arc,
};

/// The hidden command that runs the server.
pub const COMMAND: &str = "lab-web";

/// Replies to every request with `name` until the process is killed. Appends the path of each
/// request to the file `notes`, one per line.
///
/// # Errors
/// Fails if the address cannot be bound or the file cannot be opened.
pub fn serve(name: &str, address: SocketAddr, notes: Option<&Path>) -> std::io::Result<()> {
    let length = name.len() + 1;
    let answer: Arc<str> =
        format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{name}\n").into();
    let notes = notes.map(|path| File::options().create(true).append(true).open(path));
    let notes = notes.transpose()?.map(Arc::new);
    for client in TcpListener::bind(address)?.incoming() {
        let (client, answer, notes) = (client?, Arc::clone(&answer), notes.clone());
        std::thread::Builder::new().stack_size(128 * 1024).spawn(move || {
            // An error means that the client has disconnected, which ends only this connection.
            let _ = serve_client(&client, &answer, notes.as_deref());
        })?;
    }
    Ok(())
}

fn serve_client(client: &TcpStream, answer: &str, notes: Option<&File>) -> std::io::Result<()> {
    let mut request_line = String::new();
    for line in BufReader::new(client).lines() {
        let line = line?;
        if !line.is_empty() {
            if request_line.is_empty() {
                request_line = line;
            }
            continue;
        }
        if let Some(mut notes) = notes {
            // The request line is `GET PATH HTTP/1.1`. Log it with a single write, because other
            // threads append to the same file.
            let path = request_line.split(' ').nth(1).unwrap_or_default();
            notes.write_all(format!("{path}\n").as_bytes())?;
        }
        request_line.clear();
        (&*client).write_all(answer.as_bytes())?;
    }
    Ok(())
}
