//! File transfer over streams: upload and download in chunks, with progress, a digest, and
//! continuation after a broken connection.
//!
//! Without an address it runs client and server. It sends a file, breaks the transfer off half-way,
//! and continues it. It also sends a file that changed meanwhile, which is refused. At the end it
//! downloads the first file and compares it.
//!
//! ```text
//! cargo run -p fiber-rpc --example file_transfer
//! cargo run -p fiber-rpc --example file_transfer -- serve --root /tmp/files --address 127.0.0.1:7789
//! cargo run -p fiber-rpc --example file_transfer -- put photo.jpg --address 127.0.0.1:7789
//! cargo run -p fiber-rpc --example file_transfer -- get photo.jpg --address 127.0.0.1:7789
//! ```

use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use fiber_rpc::typed::{TypedIncoming, TypedOutgoing};
use fiber_rpc::{Bytes, CallContext, CallError, CallOptions, Caller, Channel, ChannelConfig, Server, Status};
use fiber_runtime::{Runtime, fs, offload, time};
use xxhash_rust::xxh3::Xxh3;

/// Stubs of `proto/files.proto`.
pub mod files {
    fiber_rpc::include_proto!("moon.files");
}

use files::{Chunk, FileId, FilesClient, FilesServer, Holding, Wanted};

/// Bytes of file in one message.
const CHUNK: usize = 64 << 10;
/// Time limit of a transfer.
const TRANSFER: Duration = Duration::from_secs(3600);

/// The service: files in a folder. Incomplete files have a name with their digest in it.
pub struct Keeper {
    root: PathBuf,
}

impl Keeper {
    /// Stores files in `root`.
    pub fn new(root: impl Into<PathBuf>) -> Keeper {
        Keeper { root: root.into() }
    }

    fn path(&self, name: &str) -> Result<PathBuf, Status> {
        // A name must not lead out of the folder.
        if name.is_empty() || name.starts_with('.') || name.contains('/') {
            return Err(Status::invalid_argument(format!("{name:?} is not the name of a file")));
        }
        Ok(self.root.join(name))
    }

    /// Returns the path for the first part of an incomplete file. Another content under the same
    /// name has a path of its own.
    fn part(&self, file: &FileId) -> Result<PathBuf, Status> {
        let path = self.path(&file.name)?;
        Ok(path.with_file_name(format!(".{}.{:016x}.part", file.name, file.digest)))
    }

    fn holding(&self, file: &FileId) -> Result<Holding, Status> {
        let path = self.path(&file.name)?;
        if fs::metadata(&path).is_ok() && digest(&path).map_err(failed)? == file.digest {
            return Ok(Holding { bytes: file.size, complete: true });
        }
        let bytes = fs::metadata(self.part(file)?).map_or(0, |metadata| metadata.len());
        Ok(Holding { bytes, complete: false })
    }
}

impl files::Files for Keeper {
    fn held(&self, _cx: &CallContext, file: FileId) -> Result<Holding, Status> {
        self.holding(&file)
    }

    fn upload(&self, _cx: &CallContext, mut chunks: TypedIncoming<Chunk>) -> Result<Holding, Status> {
        let first = chunks.recv()?.ok_or_else(|| Status::invalid_argument("an upload has a first chunk"))?;
        let file =
            first.file.clone().ok_or_else(|| Status::invalid_argument("the first chunk names the file"))?;
        let part = self.part(&file)?;
        let mut options = fs::OpenOptions::new();
        let out =
            fs::File::open_with(options.create(true).write(true).truncate(false), &part).map_err(failed)?;
        let mut held = out.metadata().map_err(failed)?.len();
        let mut next = Some(first);
        while let Some(chunk) = next {
            if chunk.offset != held {
                let message = format!("{held} bytes are here and the chunk begins at {}", chunk.offset);
                return Err(Status::invalid_argument(message));
            }
            if held + chunk.data.len() as u64 > file.size {
                return Err(Status::invalid_argument(format!(
                    "more than the {} bytes of the file",
                    file.size
                )));
            }
            out.write_all_at(&chunk.data, held).map_err(failed)?;
            held += chunk.data.len() as u64;
            // If the client is gone, this is an error; the received part stays for its next
            // attempt.
            next = chunks.recv()?;
        }
        if held < file.size {
            return Err(Status::application(format!("{held} of {} bytes: there is more to send", file.size)));
        }
        let found = digest(&part).map_err(failed)?;
        if found != file.digest {
            // The content is wrong, and further bytes cannot correct it.
            fs::remove_file(&part).map_err(failed)?;
            let message = format!("the digest is {found:016x} and not {:016x}: begin anew", file.digest);
            return Err(Status::application(message));
        }
        out.sync_all().map_err(failed)?;
        fs::rename(&part, self.path(&file.name)?).map_err(failed)?;
        Ok(Holding { bytes: held, complete: true })
    }

    fn download(
        &self,
        _cx: &CallContext,
        wanted: Wanted,
        chunks: TypedOutgoing<Chunk>,
    ) -> Result<(), Status> {
        let path = self.path(&wanted.name)?;
        let source = fs::File::open(&path)
            .map_err(|error| Status::application(format!("no file {:?}: {error}", wanted.name)))?;
        let size = source.metadata().map_err(failed)?.len();
        let digest = digest(&path).map_err(failed)?;
        let mut file = Some(FileId { name: wanted.name, size, digest });
        let mut offset = wanted.offset;
        // At least one chunk, so that an empty file has a digest as well.
        while offset < size || file.is_some() {
            let data = chunk_at(&source, offset).map_err(failed)?;
            let length = data.len() as u64;
            chunks.send(&Chunk { file: file.take(), offset, data })?;
            if length == 0 {
                break;
            }
            offset += length;
        }
        Ok(())
    }
}

fn failed(error: std::io::Error) -> Status {
    Status::application(format!("the file cannot be used: {error}"))
}

fn chunk_at(file: &fs::File, offset: u64) -> std::io::Result<Bytes> {
    let mut data = vec![0; CHUNK];
    let length = file.read_at(&mut data, offset)?;
    data.truncate(length);
    Ok(data.into())
}

/// Computes the digest of a file. That takes long, so it runs on the blocking pool.
pub fn digest(path: &Path) -> std::io::Result<u64> {
    offload(|| {
        let mut file = std::fs::File::open(path)?;
        let (mut hash, mut buffer) = (Xxh3::new(), vec![0; 256 << 10]);
        loop {
            match file.read(&mut buffer)? {
                0 => return Ok(hash.digest()),
                length => hash.update(&buffer[..length]),
            }
        }
    })
}

/// The result of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transfer {
    /// Bytes that the receiver had already.
    pub began_at: u64,
    /// Bytes of the whole file.
    pub size: u64,
}

/// Sends a file, from where an earlier attempt ended. `progress` gets the number of bytes sent so
/// far, and may stop the transfer by returning `false`.
pub fn put<C: Caller>(
    client: &FilesClient<C>,
    path: &Path,
    mut progress: impl FnMut(u64, u64) -> bool,
) -> Result<Transfer, String> {
    let name = path.file_name().ok_or("a file has a name")?.to_string_lossy().into_owned();
    let source = fs::File::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let size = source.metadata().map_err(|error| text(&error))?.len();
    let file = FileId { name, size, digest: digest(path).map_err(|error| text(&error))? };
    let held =
        client.held(&file, CallOptions::within(Duration::from_secs(60))).map_err(|error| text(&error))?;
    let transfer = Transfer { began_at: held.bytes, size };
    if held.complete {
        return Ok(transfer);
    }
    let upload = client.upload(CallOptions::within(TRANSFER)).map_err(|error| text(&error))?;
    let (mut offset, mut first) = (held.bytes, Some(file));
    while offset < size || first.is_some() {
        let data = chunk_at(&source, offset).map_err(|error| text(&error))?;
        let length = data.len() as u64;
        match upload.send(&Chunk { file: first.take(), offset, data }) {
            Ok(()) => {}
            // The server has answered already; the end of the stream returns the answer.
            Err(CallError::NotSent { .. }) => break,
            Err(error) => return Err(text(&error)),
        }
        offset += length;
        if !progress(offset, size) {
            return Err(format!("stopped at {offset} of {size} bytes"));
        }
        if length == 0 {
            break;
        }
    }
    upload.finish().map_err(|error| text(&error))?;
    Ok(transfer)
}

/// Fetches a file into `folder`, from where an earlier attempt ended, and compares the digest.
pub fn get<C: Caller>(
    client: &FilesClient<C>,
    name: &str,
    folder: &Path,
    mut progress: impl FnMut(u64, u64) -> bool,
) -> Result<Transfer, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let part = folder.join(format!(".{name}.part"));
    let mut options = fs::OpenOptions::new();
    let out = fs::File::open_with(options.create(true).write(true).truncate(false), &part)
        .map_err(|error| text(&error))?;
    let mut offset = out.metadata().map_err(|error| text(&error))?.len();
    let began_at = offset;
    let wanted = Wanted { name: name.to_owned(), offset };
    let chunks = client.download(&wanted, CallOptions::within(TRANSFER)).map_err(|error| text(&error))?;
    let mut file: Option<FileId> = None;
    for chunk in chunks {
        let chunk = chunk.map_err(|error| text(&error))?;
        file = file.or(chunk.file);
        out.write_all_at(&chunk.data, offset).map_err(|error| text(&error))?;
        offset += chunk.data.len() as u64;
        let size = file.as_ref().map_or(0, |file| file.size);
        if !progress(offset, size) {
            return Err(format!("stopped at {offset} of {size} bytes"));
        }
    }
    let file = file.ok_or("the server sent no chunk")?;
    if digest(&part).map_err(|error| text(&error))? != file.digest {
        // The file has changed since the first part was downloaded.
        fs::remove_file(&part).map_err(|error| text(&error))?;
        return Err("what arrived is not the file: begin anew".to_owned());
    }
    fs::rename(&part, folder.join(name)).map_err(|error| text(&error))?;
    Ok(Transfer { began_at, size: file.size })
}

/// Prints the progress at each tenth of a transfer.
fn show(what: &'static str) -> impl FnMut(u64, u64) -> bool {
    let mut shown = 0;
    move |bytes, size| {
        let percent = (bytes * 100).checked_div(size).unwrap_or(100);
        if percent >= shown + 10 {
            shown = percent;
            println!("{what}: {percent} %");
        }
        true
    }
}

/// The result of the demonstration.
#[derive(Debug)]
pub struct Report {
    /// Why the first attempt ended.
    pub broken: String,
    /// The second attempt.
    pub resumed: Transfer,
    /// The download.
    pub fetched: Transfer,
    /// Whether the downloaded file equals the one that was sent.
    pub same: bool,
    /// The server's answer to a file whose content does not match its digest.
    pub refusal: String,
}

/// Runs both sides, in `folder`, with a file of `size` bytes.
pub fn demonstrate(folder: &Path, size: usize) -> Result<Report, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let [root, here, back] = ["server", "here", "back"].map(|name| folder.join(name));
    for folder in [&root, &here, &back] {
        fs::create_dir_all(folder).map_err(|error| text(&error))?;
    }
    let server = Server::builder()
        .service(FilesServer::new(Keeper::new(&root)))
        .bind(SocketAddr::from(([127, 0, 0, 1], 0)))
        .map_err(|error| text(&error))?
        .spawn();
    let client = FilesClient::new(Channel::new(server.local_addr(), ChannelConfig::default()));
    let content: Vec<u8> = (0..size as u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let path = here.join("large.bin");
    fs::write(&path, &content).map_err(|error| text(&error))?;

    let broken = put(&client, &path, |sent, size| sent < size / 2).err().ok_or("it was to break off")?;
    println!("put: {broken}");
    // The server may still be writing the last chunks of the first attempt.
    while server.stats().calls_running > 0 {
        time::sleep(Duration::from_millis(1));
    }
    let resumed = put(&client, &path, show("put"))?;
    println!("put: went on at {} of {} bytes", resumed.began_at, resumed.size);
    let fetched = get(&client, "large.bin", &back, show("get"))?;
    let same = fs::read(back.join("large.bin")).map_err(|error| text(&error))? == content;
    println!("get: {} bytes, {}", fetched.size, if same { "the same" } else { "DIFFERENT" });

    let refusal = lie(&client)?;
    println!("put of a file that is not what its digest says: {refusal}");
    client.channel().close();
    server.shutdown(time::now() + Duration::from_secs(1));
    Ok(Report { broken, resumed, fetched, same, refusal })
}

/// Sends content that does not match its announced digest.
fn lie<C: Caller>(client: &FilesClient<C>) -> Result<String, String> {
    let upload = client.upload(CallOptions::within(TRANSFER)).map_err(|error| error.to_string())?;
    let file = FileId { name: "lie.bin".into(), size: 3, digest: 1 };
    let chunk = Chunk { file: Some(file), offset: 0, data: Bytes::from_static(b"abc") };
    upload.send(&chunk).map_err(|error| error.to_string())?;
    upload.finish().err().map(|error| error.to_string()).ok_or("the server took it".to_owned())
}

const HELP: &str = "\
file_transfer: files over streams, with progress, digests, and resumption

Usage: file_transfer                                    both sides, 20 MB, in a folder of its own
       file_transfer serve --root DIR --address ADDRESS
       file_transfer put FILE --address ADDRESS
       file_transfer get NAME --address ADDRESS         into the current folder
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = match unsafe { Runtime::builder().workers(2).start() } {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("file_transfer: the runtime does not start: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(move || run(&arguments)) {
        Ok(status) => status,
        Err(message) => {
            eprintln!("file_transfer: {message}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<ExitCode, String> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let address = |text: &str| text.parse::<SocketAddr>().map_err(|error| format!("{text}: {error}"));
    let connect = |text: &str| {
        Ok::<_, String>(FilesClient::new(Channel::new(address(text)?, ChannelConfig::default())))
    };
    let done = |transfer: Transfer| println!("{} bytes, from {} on", transfer.size, transfer.began_at);
    match words[..] {
        [] => {
            let folder = std::env::temp_dir().join(format!("moon-files-{}", std::process::id()));
            let outcome = demonstrate(&folder, 20_000_000);
            fs::remove_dir_all(&folder).map_err(|error| error.to_string())?;
            outcome?;
        }
        ["serve", "--root", root, "--address", at] => {
            let server = Server::builder().service(FilesServer::new(Keeper::new(root))).reflection(true);
            let server =
                server.bind(address(at)?).map_err(|error| format!("listening on {at} failed: {error}"))?;
            println!("serving {root} on {}", server.local_addr());
            server.serve();
        }
        ["put", path, "--address", at] => done(put(&connect(at)?, Path::new(path), show("put"))?),
        ["get", name, "--address", at] => done(get(&connect(at)?, name, Path::new("."), show("get"))?),
        ["--help" | "-h"] => print!("{HELP}"),
        _ => {
            eprint!("file_transfer: it is not used like this\n\n{HELP}");
            return Ok(ExitCode::from(2));
        }
    }
    Ok(ExitCode::SUCCESS)
}
