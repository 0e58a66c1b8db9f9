//! `Ahead`: sends the requests for many objects at once, and returns their results in order. It
//! blocks the thread.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::sync::{Arc, Mutex};

use crate::bucket::Bucket;
use crate::catalog::Stored;

/// The most objects and bytes that wait for the caller, for each request in flight. Further objects
/// are requested when it has taken some.
const OBJECTS_PER_REQUEST: usize = 8;
const BYTES_PER_REQUEST: u64 = 1 << 20;

type Job<T> = (Stored, SyncSender<io::Result<T>>);

/// The outer error of an item is one of the listing, and the inner one is that of the object.
pub(crate) struct Ahead<'a, T> {
    bucket: &'a Bucket,
    objects: Box<dyn Iterator<Item = io::Result<Stored>> + 'a>,
    request: fn(&Bucket, &Stored) -> io::Result<T>,
    pending: VecDeque<(Stored, Receiver<io::Result<T>>)>,
    pending_bytes: u64,
    /// The most objects in `pending`. It grows with each result, because a search needs only few.
    window: usize,
    threads: usize,
    jobs: Sender<Job<T>>,
    queue: Arc<Mutex<Receiver<Job<T>>>>,
}

impl<'a, T: Send + 'static> Ahead<'a, T> {
    pub(crate) fn new(
        bucket: &'a Bucket,
        objects: impl Iterator<Item = io::Result<Stored>> + 'a,
        request: fn(&Bucket, &Stored) -> io::Result<T>,
    ) -> Ahead<'a, T> {
        let (jobs, queue) = mpsc::channel();
        Ahead {
            bucket,
            objects: Box::new(objects.fuse()),
            request,
            pending: VecDeque::new(),
            pending_bytes: 0,
            window: 0,
            threads: 0,
            jobs,
            queue: Arc::new(Mutex::new(queue)),
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        let most_bytes = self.bucket.concurrency as u64 * BYTES_PER_REQUEST;
        while self.pending.len() < self.window && self.pending_bytes < most_bytes {
            let Some(object) = self.objects.next().transpose()? else { break };
            if self.threads < self.bucket.concurrency.min(self.pending.len() + 1) {
                self.add_thread()?;
            }
            let (reply, result) = mpsc::sync_channel(1);
            self.jobs.send((object, reply)).expect("this has the queue");
            self.pending.push_back((object, result));
            self.pending_bytes += object.bytes;
        }
        Ok(())
    }

    /// After a drop, the thread ends with its request. Nobody waits for the retries of that one.
    fn add_thread(&mut self) -> io::Result<()> {
        let queue = Arc::clone(&self.queue);
        let bucket = self.bucket.clone();
        let request = self.request;
        std::thread::Builder::new().name("archive".to_owned()).spawn(move || {
            for (object, reply) in std::iter::from_fn(|| queue.lock().ok()?.recv().ok()) {
                if reply.send(request(&bucket, &object)).is_err() {
                    break;
                }
            }
        })?;
        self.threads += 1;
        Ok(())
    }
}

impl<T: Send + 'static> Iterator for Ahead<'_, T> {
    type Item = io::Result<(Stored, io::Result<T>)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.window = (self.window + 1).min(self.bucket.concurrency * OBJECTS_PER_REQUEST);
        if self.window == 1 || self.bucket.concurrency == 1 {
            assert_eq!(self.pending.len(), 0, "a direct request would overtake pending ones");
            return Some(self.objects.next()?.map(|object| (object, (self.request)(self.bucket, &object))));
        }
        if let Err(error) = self.fill() {
            return Some(Err(error));
        }
        let (object, result) = self.pending.pop_front()?;
        self.pending_bytes -= object.bytes;
        if self.pending.is_empty() {
            assert_eq!(self.pending_bytes, 0, "bytes are counted without a pending object");
        }
        Some(Ok((object, result.recv().expect("a request does not panic"))))
    }
}
