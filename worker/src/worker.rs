//! One worker as its turns see it, and a run on it.

use crate::{
    link::{Event, Link},
    log,
    losses::Interruption,
    seats::{self, Seats, Taken},
    stats::Counters,
    suspects::Suspect,
};
use afdg_agent::host::TurnView;
use afdg_worker_api::{Api, wire::Writer};
use bytes::Bytes;
use std::{
    convert::Infallible,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};

/// Interval at which a turn's time limit begins again, while its worker still has to answer earlier messages.
const BACKLOG_CHECK: Duration = Duration::from_millis(50);
/// After this time, a turn stops waiting for a spare worker that another turn occupies.
pub(crate) const SPARE_PATIENCE: Duration = Duration::from_millis(500);

pub(crate) struct Worker {
    pub link: Arc<Link>,
    pub api: Arc<Api>,
    /// Executes the code of one run at a time, including its actions.
    pub is_spare: bool,
    pub seats: Arc<Seats>,
    /// Since when it gets no new runs.
    draining: OnceLock<Instant>,
    backlog: Backlog,
    counters: Arc<Counters>,
}

/// Counts the messages of runs, which a worker answers in their order.
#[derive(Default)]
struct Backlog {
    asked: AtomicU64,
    answered: AtomicU64,
}

/// The position of a message in a backlog. It counts as answered when this is dropped.
struct Ticket<'a>(&'a Backlog, u64);

impl Backlog {
    fn enter(&self) -> Ticket<'_> {
        Ticket(self, self.asked.fetch_add(1, Ordering::Relaxed))
    }
}

impl Ticket<'_> {
    fn is_behind_others(&self) -> bool {
        self.0.answered.load(Ordering::Relaxed) < self.1
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.0.answered.fetch_add(1, Ordering::Relaxed);
    }
}

/// The right to let a worker execute a run's code.
pub(crate) struct Seat {
    worker: Arc<Worker>,
    taken: Taken,
}

impl Worker {
    pub fn new(link: Arc<Link>, api: Arc<Api>, is_spare: bool, counters: Arc<Counters>) -> Arc<Self> {
        let seats = Seats::new(if is_spare { 1 } else { seats::SHARED_MAX });
        Arc::new(Self {
            link,
            api,
            is_spare,
            seats,
            draining: OnceLock::new(),
            backlog: Backlog::default(),
            counters,
        })
    }

    /// Returns `true` if new runs may begin here.
    pub fn is_usable(&self) -> bool {
        self.draining.get().is_none() && !self.link.is_stalled() && !self.seats.is_closed()
    }

    pub fn free_seats(&self) -> usize {
        self.seats.free()
    }

    /// Returns `true` if the worker executes code of any run.
    pub fn is_busy(&self) -> bool {
        self.seats.is_any_taken() || self.link.has_attempts()
    }

    /// Lets the worker end once its runs have.
    pub fn drain(&self) {
        self.draining.get_or_init(Instant::now);
    }

    pub fn draining_for(&self) -> Option<Duration> {
        self.draining.get().map(Instant::elapsed)
    }

    /// Gives out no further seats, because the worker is about to end.
    pub fn close(&self) {
        self.seats.close();
    }

    pub fn try_seat(self: &Arc<Self>) -> Option<Seat> {
        let taken = self.seats.try_take()?;
        (!self.link.is_stalled()).then(|| Seat { worker: Arc::clone(self), taken })
    }

    /// Waits for a seat. Returns `None` if the run should go to another worker.
    pub async fn seat(self: &Arc<Self>) -> Option<Seat> {
        let taken = match self.is_spare {
            true => tokio::time::timeout(SPARE_PATIENCE, self.seats.take()).await.ok()??,
            false => self.seats.take().await?,
        };
        (!self.link.is_stalled()).then(|| Seat { worker: Arc::clone(self), taken })
    }
}

/// A turn's wait for a seat, until this is dropped.
pub(crate) struct Queued<'a>(Option<&'a dyn TurnView>, &'a Counters);

impl<'a> Queued<'a> {
    pub fn begin(view: Option<&'a dyn TurnView>, counters: &'a Counters) -> Self {
        view.inspect(|view| view.set_queued(true));
        counters.turns_queued.fetch_add(1, Ordering::Relaxed);
        Self(view, counters)
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.inspect(|view| view.set_queued(false));
        self.1.turns_queued.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits for a permit if the turn needs one before its code runs.
pub(crate) async fn await_permit(suspect: &Suspect, view: Option<&dyn TurnView>, counters: &Counters) {
    if suspect.lacks_permit() {
        let _queued = Queued::begin(view, counters);
        suspect.wait_for_permit().await;
    }
}

/// A worker's answer: the elements of its message after the run's number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub is_end: bool,
    pub bytes: Bytes,
}

/// One execution of a handler or of a check. Dropping it cancels that.
pub(crate) struct Run {
    pub worker: Arc<Worker>,
    pub number: u64,
    events: mpsc::UnboundedReceiver<Event>,
    seat: Option<Taken>,
    /// Set if the run is alone.
    suspect: Option<Arc<Suspect>>,
    /// See [`crate::losses::Losses::is_on_trial`].
    is_on_trial: bool,
    /// The worker may be executing the run's code.
    is_executing: bool,
    /// Its lines are not logged.
    pub is_muted: bool,
}

impl Run {
    pub fn open(Seat { worker, taken }: Seat) -> Self {
        let (number, events) = worker.link.open_run();
        let (suspect, is_on_trial, is_executing, is_muted) = Default::default();
        Self { worker, number, events, seat: Some(taken), suspect, is_on_trial, is_executing, is_muted }
    }

    /// Opens a run on a spare worker.
    pub fn open_alone(seat: Seat, suspect: Arc<Suspect>, is_on_trial: bool) -> Self {
        let mut run = Self::open(seat);
        (run.suspect, run.is_on_trial) = (Some(suspect), is_on_trial);
        run
    }

    /// Prepares for the run's actions. Fails if they can't begin on this worker.
    pub async fn begin_actions(&mut self, view: &dyn TurnView) -> Result<(), Interruption> {
        if let Some(suspect) = &self.suspect {
            if self.is_on_trial && !suspect.is_slow() {
                return Err(Interruption::Cleared);
            }
            // Nothing runs yet, so a run without a permit can wait for one where it is.
            let _ = suspect.take_permit();
        }
        self.sit(Some(view)).await?;
        self.is_executing = true;
        // A spare worker runs nothing else meanwhile, so that its end has only one explanation.
        if !self.worker.is_spare {
            self.stand();
        }
        Ok(())
    }

    /// Prepares for a wait for other turns, which may need the run's permit.
    pub fn begin_wait(&mut self) {
        self.stand();
        self.suspect.iter().for_each(|suspect| suspect.return_permit());
    }

    /// Takes a seat again, unless the run has one.
    async fn sit(&mut self, view: Option<&dyn TurnView>) -> Result<(), Interruption> {
        if self.seat.is_none() {
            if let Some(suspect) = &self.suspect {
                await_permit(suspect, view, &self.worker.counters).await;
            }
            let seat = match self.worker.try_seat() {
                Some(seat) => Some(seat),
                None => {
                    let _queued = Queued::begin(view, &self.worker.counters);
                    self.worker.seat().await
                }
            };
            self.seat = seat.map(|seat| seat.taken);
        }
        let is_usable = self.seat.is_some() && !self.events.is_closed() && !self.worker.link.is_stalled();
        if is_usable { Ok(()) } else { Err(Interruption::Unavailable) }
    }

    /// Frees the seat, because the run waits for something other than its worker.
    fn stand(&mut self) {
        self.seat = None;
    }

    /// Sends the message that `write` writes for this run's number, and waits for the answer.
    pub async fn ask(
        &mut self,
        view: Option<&dyn TurnView>,
        write: &(dyn Fn(&mut Writer, u64) + Sync),
    ) -> Result<Answer, Interruption> {
        self.sit(view).await?;
        self.is_executing = true;
        let ticket = self.worker.backlog.enter();
        self.worker.link.send(|out| write(out, self.number));
        let answer = loop {
            let event = match view.filter(|_| ticket.is_behind_others()) {
                None => self.events.recv().await,
                Some(view) => match tokio::time::timeout(BACKLOG_CHECK, self.events.recv()).await {
                    Ok(event) => event,
                    Err(_) => {
                        // Restarts the time limit. A longer wait would count as overload, which another type's faulty
                        // handler could then cause.
                        drop(Queued::begin(Some(view), &self.worker.counters));
                        continue;
                    }
                },
            };
            match event {
                Some(Event::Round(bytes)) => break Answer { is_end: false, bytes },
                Some(Event::End(bytes)) => break Answer { is_end: true, bytes },
                Some(Event::Log(line)) => self.log(&line),
                Some(Event::Stalled) if !self.worker.link.is_stalled() => {}
                Some(Event::Stalled) => {
                    let Some(suspect) = &self.suspect else { return Err(Interruption::Stalled) };
                    // This run is the cause, and may yet end in time.
                    suspect.set_faulty(true);
                    suspect.take_permit()?;
                }
                None => return Err(self.loss()),
            }
        };
        drop(ticket);
        self.is_executing = false;
        self.suspect.iter().for_each(|suspect| suspect.set_faulty(false));
        self.stand();
        Ok(answer)
    }

    /// Logs the lines of the run's actions as they arrive.
    pub async fn log_lines(&mut self) -> Infallible {
        while let Some(event) = self.events.recv().await {
            if let Event::Log(line) = event {
                self.log(&line);
            }
        }
        std::future::pending().await
    }

    pub fn loss(&self) -> Interruption {
        self.worker.link.cause().map_or(Interruption::Unavailable, Interruption::Lost)
    }

    fn log(&self, line: &[u8]) {
        if !self.is_muted {
            log::message(line);
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // The next run on this spare would wait for the abandoned code, and be blamed for it.
        if self.worker.is_spare && self.is_executing {
            self.worker.drain();
        }
        self.worker.link.close_run(self.number);
    }
}
