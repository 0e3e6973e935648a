//! A link to a controller that a test can cut, delay or break.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt, Take};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

/// A TCP proxy in front of a controller's listener; while it is cut, the controller is unreachable.
pub struct Proxy {
    pub address: SocketAddr,
    pub cut: watch::Sender<bool>,
    /// The latency of data sent to the controller.
    pub delay: watch::Sender<Duration>,
    /// A new connection breaks after it has carried this many bytes to the controller. Others are then refused for a
    /// moment, so that an immediate retry fails too.
    pub byte_limit: watch::Sender<u64>,
    task: JoinHandle<()>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Proxy {
    pub async fn start(to: SocketAddr) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (cut, is_cut) = watch::channel(false);
        let (delay, delayed) = watch::channel(Duration::ZERO);
        let (byte_limit, limited) = watch::channel(u64::MAX);
        let task = tokio::spawn(async move {
            let refuses_until = Arc::new(Mutex::new(Instant::now()));
            loop {
                let (mut from, _) = listener.accept().await.unwrap();
                let refuses_until = refuses_until.clone();
                let mut is_cut = is_cut.clone();
                let delayed = delayed.clone();
                let limit = *limited.borrow();
                tokio::spawn(async move {
                    if *is_cut.borrow() || Instant::now() < *refuses_until.lock().unwrap() {
                        return;
                    }
                    let Ok(mut to) = tokio::net::TcpStream::connect(to).await else { return };
                    let ((from_read, mut from_write), (mut to_read, to_write)) = (from.split(), to.split());
                    let mut from_read = from_read.take(limit);
                    tokio::select! {
                        _ = copy_delayed(&mut from_read, to_write, delayed) => {}
                        _ = tokio::io::copy(&mut to_read, &mut from_write) => {}
                        _ = is_cut.wait_for(|cut| *cut) => {}
                    }
                    if from_read.limit() == 0 {
                        *refuses_until.lock().unwrap() = Instant::now() + Duration::from_millis(300);
                    }
                });
            }
        });
        Self { address, cut, delay, byte_limit, task }
    }
}

/// Copies bytes with a latency; chunks are pipelined, so throughput is not limited.
async fn copy_delayed(
    from: &mut Take<ReadHalf<'_>>,
    mut to: WriteHalf<'_>,
    delay: watch::Receiver<Duration>,
) -> std::io::Result<()> {
    let (sent, mut arriving) = mpsc::channel::<(tokio::time::Instant, Vec<u8>)>(1024);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let count = from.read(&mut buffer).await?;
            let due = tokio::time::Instant::now() + *delay.borrow();
            if count == 0 || sent.send((due, buffer[..count].to_vec())).await.is_err() {
                return Ok(());
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = arriving.recv().await {
            tokio::time::sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(|((), ())| ())
}
