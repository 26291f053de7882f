// Uses Synod's HTTP API with the JDK alone: it mirrors the keys below config/, and numbers invoices under a lock.
// Run it with `java examples/Invoices.java COUNT`. docs/java.md explains it.

List<String> urls = List.of(System.getenv()
        .getOrDefault("SYNOD_URLS", "http://127.0.0.1:7501,http://127.0.0.1:7502,http://127.0.0.1:7503")
        .split(" *, *"));
volatile int node;
/** Without a pin, this is the cluster that answers first. Nodes of other clusters refuse requests that name it. */
volatile String cluster = System.getenv("SYNOD_CLUSTER_ID");

void main(String[] arguments) throws Exception {
    Thread.startVirtualThread(() -> mirror("config/", settings -> IO.println("settings " + settings)));

    int left = arguments.length > 0 ? Integer.parseInt(arguments[0]) : 10;
    while (left > 0) {
        try (var lock = new Lock("invoices")) {
            for (; left > 0; left--) {
                var result = send("POST", "/v1/txn", """
                        {"if": [%s], "then": [{"op": "incr", "key": "invoices"}]}""".formatted(lock.fence));
                if (!result.get("held").isTrue()) {
                    IO.println("the lock was lost");
                    break;
                }
                IO.println("invoice " + result.get("answers").items().getFirst().get("number").number());
                Thread.sleep(100);
            }
        }
    }
}

/** A node has refused the request, and no attempt has run. */
static class Refused extends IOException {
    final int status;

    Refused(int status, String body) {
        super(body);
        this.status = status;
    }
}

/**
 * Tries one node after another. All attempts have the same idempotency key, so a write runs at most once.
 * After an exception other than {@link Refused}, a write may have run, or may still run.
 */
Json send(String method, String path, String body) throws IOException, InterruptedException {
    var idempotencyKey = UUID.randomUUID().toString();
    long began = System.nanoTime();
    boolean mayHaveRun = false;
    while (true) {
        int current = node;
        try {
            var connection = open(current, path, Duration.ofSeconds(2));
            connection.setRequestMethod(method);
            if (path.equals("/v1/txn")) { // the requests for locks are safe to repeat as they are
                connection.setRequestProperty("Idempotency-Key", idempotencyKey);
            }
            if (body != null) {
                connection.setRequestProperty("Content-Type", "application/json");
                connection.setDoOutput(true);
                connection.getOutputStream().write(body.getBytes(StandardCharsets.UTF_8));
            }
            try (var reader = response(connection)) {
                return Json.parse(reader.readAllAsString());
            }
        } catch (IOException failure) {
            boolean isFinal = failure instanceof Refused refused && !Set.of(421, 502, 503, 504).contains(refused.status);
            if (isFinal && !mayHaveRun) {
                throw failure;
            }
            // The cluster remembers an idempotency key for 60 s.
            if (isFinal || System.nanoTime() - began > Duration.ofSeconds(30).toNanos()) {
                throw new IOException("the request may have run", failure);
            }
            mayHaveRun = true;
            leave(current, failure);
        }
    }
}

HttpURLConnection open(int node, String path, Duration silence) throws IOException {
    var url = URI.create(urls.get(node) + path).toURL();
    var connection = (HttpURLConnection) url.openConnection(java.net.Proxy.NO_PROXY);
    connection.setConnectTimeout(2000);
    connection.setReadTimeout((int) silence.toMillis());
    if (cluster != null) {
        connection.setRequestProperty("Synod-Cluster", cluster);
    }
    if (System.getenv("SYNOD_SECRET") instanceof String secret && url.getProtocol().equals("https")) {
        connection.setRequestProperty("Authorization", "Bearer " + secret);
    }
    return connection;
}

BufferedReader response(HttpURLConnection connection) throws IOException {
    int status = connection.getResponseCode();
    if (status >= 300) {
        try (var error = Objects.requireNonNullElse(connection.getErrorStream(), InputStream.nullInputStream())) {
            throw new Refused(status, status + " " + new String(error.readAllBytes(), StandardCharsets.UTF_8));
        }
    }
    if (cluster == null) {
        cluster = connection.getHeaderField("Synod-Cluster");
    }
    return new BufferedReader(new InputStreamReader(connection.getInputStream(), StandardCharsets.UTF_8));
}

void leave(int failed, IOException cause) throws InterruptedException {
    System.err.println(urls.get(failed) + ": " + cause);
    if (node == failed) {
        node = (failed + 1) % urls.size();
    }
    Thread.sleep(100);
}

/** Passes on a copy of the keys with a prefix, now and after each write. After a failure, it reads them again. */
void mirror(String prefix, Consumer<Map<String, String>> onChange) {
    var path = "/v1/watch?initial&prefix=" + escape(prefix);
    try {
        while (true) {
            int current = node;
            // A healthy node sends an event at least every 10 s.
            try (var events = response(open(current, path, Duration.ofSeconds(15)))) {
                applyEvents(events, onChange);
                throw new EOFException("the watch has ended");
            } catch (IOException failure) {
                leave(current, failure);
            }
        }
    } catch (InterruptedException _) {
        // An interrupt ends the mirror.
    }
}

void applyEvents(BufferedReader events, Consumer<Map<String, String>> onChange) throws IOException {
    var values = new TreeMap<String, String>();
    boolean isNew = true;
    long writeEnd = 0;
    Json event = null;
    for (String line; (line = events.readLine()) != null && !line.equals("event: end"); ) {
        if (line.startsWith("data: ")) {
            event = Json.parse(line.substring("data: ".length()));
        }
        if (!line.isEmpty() || event == null) {
            continue;
        }

        for (var change : event.get("changes").items()) {
            if (change.get("change").text().equals("put")) {
                values.put(change.get("key").text(), change.get("value").text());
            } else {
                values.remove(change.get("key").text());
            }
            isNew = true;
        }

        // The initial keys have no revision, and a large write has several. No copy may show a part of either.
        writeEnd = Math.max(writeEnd, event.get("last_revision").number());
        if (isNew && event.get("revision").value() != null && event.get("revision").number() >= writeEnd) {
            onChange.accept(new TreeMap<>(values));
            isNew = false;
        }
        event = null;
    }
}

/** A lock that a thread renews. It can be lost at any time, so every write that needs it must have its fence. */
class Lock implements AutoCloseable {
    static final Duration TTL = Duration.ofSeconds(10);

    /** The JSON of a condition, which holds only while the cluster still has this lock. */
    final String fence;
    private final String path;
    private final Thread renewer;

    /** Waits in the lock's queue. */
    Lock(String name) throws IOException, InterruptedException {
        var held = acquire(name);
        fence = "{\"key\": %s, \"version\": %d}".formatted(Json.quote(held.get("key").text()), held.get("token").number());
        path = "/v1/holds/" + escape(held.get("hold").text());
        renewer = Thread.startVirtualThread(this::renew);
    }

    private Json acquire(String name) throws IOException, InterruptedException {
        var grant = "{\"ttl_ms\": %d, \"prefix\": %s}".formatted(TTL.toMillis(), Json.quote("lock/" + name + "/"));
        var lease = send("POST", "/v1/leases", grant).get("id").text();

        // Each request renews the lease, which keeps its place in the queue.
        var request = "{\"lease\": %s, \"wait_ms\": 1000}".formatted(Json.quote(lease));
        while (true) {
            var answer = send("POST", "/v1/locks/" + escape(name), request);
            if (answer.get("held").isTrue()) {
                return answer;
            }
        }
    }

    private void renew() {
        try {
            while (true) {
                Thread.sleep(TTL.dividedBy(4));
                send("PUT", path, "");
            }
        } catch (IOException | InterruptedException _) {
            // The lock was lost or released.
        }
    }

    @Override
    public void close() throws IOException, InterruptedException {
        renewer.interrupt();
        send("DELETE", path, null);
    }
}

static String escape(String text) {
    return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
}

/** Just enough JSON for a node's responses. An absent field is false, 0 or empty. Use your own library instead. */
record Json(Object value) {
    static final Pattern TOKEN = Pattern.compile("\"(?:[^\"\\\\]++|\\\\.)*+\"|[\\w.+-]+|[{}\\[\\]]");
    static final Pattern ESCAPE = Pattern.compile("\\\\(?:u(....)|.)");

    static Json parse(String text) throws IOException {
        try {
            return read(new ArrayDeque<>(TOKEN.matcher(text).results().map(MatchResult::group).toList()));
        } catch (NoSuchElementException cause) {
            throw new IOException("the response is incomplete", cause);
        }
    }

    private static Json read(Deque<String> tokens) {
        var token = tokens.pop();
        if (token.equals("{")) {
            var fields = new HashMap<String, Json>();
            while (!tokens.getFirst().equals("}")) {
                fields.put(read(tokens).text(), read(tokens));
            }
            tokens.pop();
            return new Json(fields);
        }
        if (token.equals("[")) {
            var items = new ArrayList<Json>();
            while (!tokens.getFirst().equals("]")) {
                items.add(read(tokens));
            }
            tokens.pop();
            return new Json(items.toArray(Json[]::new));
        }
        return new Json(token.startsWith("\"") ? unquote(token) : token);
    }

    private static String unquote(String token) {
        return ESCAPE.matcher(token.substring(1, token.length() - 1)).replaceAll(escape -> Matcher.quoteReplacement(
                escape.group(1) != null
                        ? Character.toString(HexFormat.fromHexDigits(escape.group(1)))
                        : escape.group().translateEscapes()));
    }

    static String quote(String text) {
        var special = Pattern.compile("[\"\\\\\\p{Cntrl}]").matcher(text);
        return '"' + special.replaceAll(it -> "\\\\u%04x".formatted((int) it.group().charAt(0))) + '"';
    }

    Json get(String name) {
        return value instanceof Map<?, ?> fields && fields.get(name) instanceof Json field ? field : new Json(null);
    }

    List<Json> items() {
        return value instanceof Json[] items ? List.of(items) : List.of();
    }

    String text() {
        return Objects.toString(value, "");
    }

    long number() {
        return value == null ? 0 : Long.parseLong(text());
    }

    boolean isTrue() {
        return "true".equals(value);
    }
}
