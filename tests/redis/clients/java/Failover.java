import io.lettuce.core.ClientOptions;
import io.lettuce.core.ReadFrom;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.springframework.data.redis.connection.RedisSentinelConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceClientConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.core.script.RedisScript;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.RedisSentinelClient;
import redis.clients.jedis.params.SetParams;

/**
 * A Java client with the settings of docs/reference/redis-libraries.md. tests/redis/programs.rs runs it, and describes
 * what it prints and reads.
 */
public final class Failover {
  /** After a timeout or the end of a connection, a command that was on the way may still run for this time. */
  private static final long FATE_OPEN_MS = 3000;
  private static final long PATIENCE_MS = 60_000;
  private static final long LOCK_MS = 120_000;
  private static final String UNLOCK = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0";
  private static final List<String> SENTINELS = List.of(System.getenv("SENTINELS").split(","));
  private static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));

  private interface Client {
    boolean lock(long owner);

    /** Does nothing unless the owner holds the lock. */
    void unlock(long owner);

    boolean isLocked();

    long increment();

    long sum();
  }

  private static Client redisson() {
    Config config = new Config();
    config.useSentinelServers()
        .setMasterName("synod")
        .addSentinelAddress(SENTINELS.stream().map(address -> "redis://" + address).toArray(String[]::new))
        .setRetryAttempts(0);
    RedissonClient client = Redisson.create(config);
    RLock lock = client.getLock("lock");
    return new Client() {
      public boolean lock(long owner) {
        return lock.tryLockAsync(0, LOCK_MS, TimeUnit.MILLISECONDS, owner).toCompletableFuture().join();
      }

      public void unlock(long owner) {
        if (lock.isHeldByThread(owner)) {
          lock.unlockAsync(owner).toCompletableFuture().join();
        }
      }

      public boolean isLocked() {
        return lock.isLocked();
      }

      public long increment() {
        return client.getAtomicLong("sum").incrementAndGet();
      }

      public long sum() {
        return client.getAtomicLong("sum").get();
      }
    };
  }

  private static Client spring() {
    LettuceClientConfiguration lettuce = LettuceClientConfiguration.builder()
        .clientOptions(ClientOptions.builder().disconnectedBehavior(ClientOptions.DisconnectedBehavior.REJECT_COMMANDS).build())
        .commandTimeout(Duration.ofSeconds(3))
        .readFrom(ReadFrom.UPSTREAM)
        .build();
    var factory = new LettuceConnectionFactory(new RedisSentinelConfiguration("synod", Set.copyOf(SENTINELS)), lettuce);
    factory.afterPropertiesSet();
    StringRedisTemplate client = new StringRedisTemplate(factory);
    return new Client() {
      public boolean lock(long owner) {
        return client.opsForValue().setIfAbsent("lock", "" + owner, Duration.ofMillis(LOCK_MS));
      }

      public void unlock(long owner) {
        client.execute(RedisScript.of(UNLOCK, Long.class), List.of("lock"), "" + owner);
      }

      public boolean isLocked() {
        return client.hasKey("lock");
      }

      public long increment() {
        return client.opsForValue().increment("sum");
      }

      public long sum() {
        return number(client.opsForValue().get("sum"));
      }
    };
  }

  private static Client jedis() {
    Set<HostAndPort> sentinels = SENTINELS.stream().map(HostAndPort::from).collect(Collectors.toSet());
    RedisSentinelClient client = RedisSentinelClient.builder().masterName("synod").sentinels(sentinels).build();
    return new Client() {
      public boolean lock(long owner) {
        return client.set("lock", "" + owner, SetParams.setParams().nx().px(LOCK_MS)) != null;
      }

      public void unlock(long owner) {
        client.eval(UNLOCK, List.of("lock"), List.of("" + owner));
      }

      public boolean isLocked() {
        return client.exists("lock");
      }

      public long increment() {
        return client.incr("sum");
      }

      public long sum() {
        return number(client.get("sum"));
      }
    };
  }

  /** Takes a lock, waits while the test kills the leader, and looks whether it still holds. */
  private static void holdALock(Client client) throws IOException, InterruptedException {
    check(client.lock(1), "the lock is free");
    System.out.println("locked");
    INPUT.readLine();
    // Any command can fail, because a client may close its connections whenever the Sentinel ports name another node.
    check(!patiently(() -> client.lock(2)), "the lock still holds");
    check(!patiently(() -> {
      client.unlock(1);
      return client.isLocked();
    }), "the lock was released");
  }

  /** Increments until the test says a word. Every reply must be the next number. */
  private static void countUp(Client client) throws IOException, InterruptedException {
    long total = 0;
    int breaks = 0;
    System.out.println("counting");
    while (!INPUT.ready()) {
      try {
        long now = client.increment();
        check(now == ++total, now + " instead of " + total);
        Thread.sleep(5);
      } catch (RuntimeException error) {
        breaks++;
        Thread.sleep(FATE_OPEN_MS);
        long now = patiently(client::sum);
        check(now == total || now == total + 1, now + " after " + total);
        total = now;
      }
    }
    System.out.println(total + " " + breaks);
  }

  /** Repeats a call until the client has found a node that serves. */
  private static <T> T patiently(Supplier<T> call) throws InterruptedException {
    long began = System.nanoTime();
    while (true) {
      try {
        return call.get();
      } catch (RuntimeException error) {
        if (TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - began) > PATIENCE_MS) {
          throw error;
        }
        Thread.sleep(50);
      }
    }
  }

  private static long number(String text) {
    return text == null ? 0 : Long.parseLong(text);
  }

  private static void check(boolean isTrue, String what) {
    if (!isTrue) {
      throw new AssertionError(what);
    }
  }

  public static void main(String[] arguments) {
    // The clients' own threads would keep the process alive.
    try {
      Client client = switch (arguments[0]) {
        case "redisson" -> redisson();
        case "spring" -> spring();
        case "jedis" -> jedis();
        default -> throw new IllegalArgumentException(arguments[0]);
      };
      holdALock(client);
      countUp(client);
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }
}
