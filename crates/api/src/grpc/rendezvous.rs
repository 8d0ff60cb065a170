//! A channel for streamed responses, whose sender owns a message until the client is ready for it.
//!
//! The stream of a client that has stopped reading is not polled, so nothing could free a message in its queue.

use std::future::ready;
use std::sync::{Arc, Mutex, Weak};

use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

/// A message, and the signal that it was taken.
type Offer<T> = Mutex<Option<(T, oneshot::Sender<()>)>>;

pub struct Sender<T>(mpsc::Sender<Weak<Offer<T>>>);

pub type Receiver<T> = BoxStream<'static, T>;

pub fn channel<T: Send + 'static>() -> (Sender<T>, Receiver<T>) {
    let (sender, offers) = mpsc::channel(1);
    let take = |offer: Weak<Offer<T>>| Some(offer.upgrade()?.lock().ok()?.take()?.0);
    (Sender(sender), ReceiverStream::new(offers).filter_map(move |one| ready(take(one))).boxed())
}

impl<T> Sender<T> {
    /// Waits until the receiver has passed all earlier messages. False if it is gone.
    pub async fn ready(&self) -> bool {
        self.0.reserve().await.is_ok()
    }

    /// Waits until the receiver takes a message. False if it is gone.
    pub async fn send(&self, message: T) -> bool {
        self.send_until(message, std::future::pending()).await
    }

    /// The same, but drops the message when `expiry` completes. Returns whether it was taken.
    pub async fn send_until(&self, message: T, expiry: impl Future<Output = ()>) -> bool {
        let (signal, taken) = oneshot::channel();
        let offer = Arc::new(Mutex::new(Some((message, signal))));
        let delivery = async {
            if self.0.send(Arc::downgrade(&offer)).await.is_ok() {
                let _ = taken.await;
            }
        };
        tokio::select! {
            () = delivery => {}
            () = self.0.closed() => {}
            () = expiry => {}
        }
        // The lock decides a race with the receiver.
        offer.lock().is_ok_and(|mut offer| offer.take().is_none())
    }
}
