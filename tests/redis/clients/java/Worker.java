import io.lettuce.core.RedisURI;
import java.time.Duration;
import org.redisson.Redisson;
import org.redisson.client.codec.StringCodec;
import org.redisson.config.Config;

/** A worker with Jedis, Lettuce or Redisson. tests/redis/jobs/healthy.rs runs it, and describes what it does. */
public final class Worker {
  private static void jedis(int port, String queue, int jobs) {
    try (var client = redis.clients.jedis.RedisClient.create("127.0.0.1", port)) {
      for (int job = 0; job < jobs; job++) {
        System.out.println(client.blpop(0, queue).get(1).length());
      }
    }
  }

  private static void lettuce(int port, String queue, int jobs) {
    var address = RedisURI.Builder.redis("127.0.0.1", port).withTimeout(Duration.ofMinutes(10)).build();
    try (var client = io.lettuce.core.RedisClient.create(address)) {
      var commands = client.connect().sync();
      for (int job = 0; job < jobs; job++) {
        System.out.println(commands.blpop(0, queue).getValue().length());
      }
    }
  }

  private static void redisson(int port, String queue, int jobs) throws InterruptedException {
    var config = new Config();
    config.useSingleServer().setAddress("redis://127.0.0.1:" + port);
    var client = Redisson.create(config);
    for (int job = 0; job < jobs; job++) {
      System.out.println(client.<String>getBlockingQueue(queue, StringCodec.INSTANCE).take().length());
    }
    client.shutdown();
  }

  static void main(String[] words) throws InterruptedException {
    int port = Integer.parseInt(words[1]);
    for (int jobs : new int[] {1, 1, 1, 3}) {
      switch (words[0]) {
        case "jedis" -> jedis(port, words[2], jobs);
        case "lettuce" -> lettuce(port, words[2], jobs);
        case "redisson" -> redisson(port, words[2], jobs);
        default -> throw new IllegalArgumentException(words[0]);
      }
    }
  }
}
