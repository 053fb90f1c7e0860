// Shows the seats of a show, and books them. Needs only `EventSource` and `fetch`.

const SEATS = 60;
const RETRY_MS = 1000;
// After errors with these codes, the same request may succeed.
const TRANSIENT = ["unavailable", "deadline_exceeded", "resource_exhausted"];

const parameters = new URLSearchParams(location.search);
const grid = new URL(parameters.get("grid") ?? "http://127.0.0.1:7470").origin;
const show = parameters.get("show") ?? "hamlet";
const element = (id) => document.getElementById(id);
const options = element("options");
// The booking on the page: its key, its stream, and the controller of the requests that start it.
let current;

element("show").textContent = show;
element("cancel").onclick = () => cancel().catch(showRefusal);
options.booking.value = newKey();
for (let seat = 1; seat <= SEATS; seat++) {
  const button = document.createElement("button");
  button.textContent = seat;
  button.onclick = () => options.reportValidity() && book(seat).catch(showRefusal);
  element("seats").append(button);
  showSeat(seat, "free");
}
watchSeats();
if (sessionStorage.booking) watchBooking(sessionStorage.booking);

// After a lost connection, the browser reconnects and sends the cursor of the last change.
function watchSeats() {
  const source = new EventSource(`${grid}/tickets.v1.Show/Watch?${new URLSearchParams({ show })}`);
  source.onopen = () => showConnection("Live");
  source.onerror = () => {
    const advice = source.readyState === EventSource.CLOSED ? "Reload the page." : "Reconnecting…";
    showConnection(`No connection to ${grid}. The seats may be outdated. ${advice}`);
  };
  source.addEventListener("failure", ({ data }) => {
    source.close();
    showConnection(`The stream has failed: ${JSON.parse(data).message}`);
  });
  source.onmessage = ({ data }) => {
    const { seat, state } = JSON.parse(data);
    const item = document.createElement("li");
    item.textContent = `Seat ${seat} is ${state}`;
    element("changes").prepend(item);
    showSeat(seat, state);
  };
}

async function book(seat) {
  const booking = options.booking.value;
  const [holdMs, reminderMs] = [options.hold.value * 1000, options.reminder.value * 1000];
  options.booking.value = newKey();
  const signal = watchBooking(booking);
  await post("/send/tickets.v1.Booking/Book", { booking, show, seat, holdMs, reminderMs }, "book", signal);
  // A refused booking never gets a status. Attaching returns the refusal.
  await post("/attach/tickets.v1.Booking/Book", { key: booking }, "book", signal);
}

async function cancel() {
  const request = { booking: current.booking, reason: "the customer has changed their mind" };
  await post("/tickets.v1.Booking/Cancel", request, "cancel");
}

// Shows this booking instead of the previous one. The returned signal aborts at the booking's first status,
// because a browser opens only six HTTP/1 connections to a server.
function watchBooking(booking) {
  current?.source.close();
  current?.starting.abort();
  const source = new EventSource(`${grid}/tickets.v1.Booking/Watch?${new URLSearchParams({ booking })}`);
  const starting = new AbortController();
  current = { booking, source, starting };
  showStatus(`Booking ${booking}`);
  source.onmessage = ({ data }) => {
    const { state, seat, webhook, isReminded, detail } = JSON.parse(data);
    starting.abort();
    sessionStorage.booking = booking;
    const notes = [isReminded && "A reminder was sent.", detail && `Detail: ${detail}`].filter(Boolean);
    showStatus([`Booking ${booking}, seat ${seat}: ${state}.`, ...notes].join(" "), webhook);
  };
  source.addEventListener("end", () => source.close());
  source.addEventListener("failure", ({ data }) => showRefusal(JSON.parse(data)));
  return starting.signal;
}

// Repeats a request until it has a final result. With its idempotency key, it takes effect only once.
async function post(path, request, idempotencyKey, signal) {
  const headers = { "content-type": "application/json", "idempotency-key": idempotencyKey };
  const body = JSON.stringify(request);
  while (!signal?.aborted) {
    const error = await fetch(grid + path, { method: "POST", headers, body, signal })
      .then((response) => (response.ok ? null : response.json()))
      .catch(() => ({ code: "unavailable" }));
    if (!error) return;
    if (!TRANSIENT.includes(error.code)) throw error;
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
}

function showSeat(seat, state) {
  const button = element("seats").children[seat - 1];
  button.className = state;
  button.ariaLabel = `Seat ${seat}, ${state}`;
}

function showStatus(text, webhook) {
  element("status").textContent = text;
  element("refusal").textContent = "";
  element("waiting").hidden = !webhook;
  element("command").textContent = webhook ? `curl ${grid}${webhook} -d '{"id": "payment-1"}'` : "";
}

function showRefusal(error) {
  element("refusal").textContent = `Refused: ${error.message}`;
}

function showConnection(text) {
  element("connection").textContent = text;
  element("connection").classList.toggle("lost", text !== "Live");
}

function newKey() {
  return crypto.getRandomValues(new BigUint64Array(1))[0].toString(36);
}
