# Sidekiq: immediate, scheduled and failing jobs. The worker loads this file too. tests/redis/applications.rs runs it.

require "sidekiq"
require "sidekiq/api"

NODES = ENV.fetch("NODES").split(",")
PATIENCE_SECONDS = 90

Sidekiq.configure_client { |config| config.redis = { url: "redis://#{NODES[0]}/0" } }
Sidekiq.configure_server do |config|
  config.redis = { url: "redis://#{NODES[1]}/0" }
  config.logger.level = Logger::ERROR
end

class Square
  include Sidekiq::Job

  def perform(n)
    square = Integer(n)**2
    Sidekiq.redis { |redis| redis.rpush("squares", square) }
  end
end

def wait_until(what)
  deadline = Time.now + PATIENCE_SECONDS
  until yield
    raise "timed out: #{what}" if Time.now > deadline

    sleep 0.1
  end
end

unless Sidekiq.server?
  worker = spawn(ENV.fetch("SIDEKIQ", "sidekiq"), "--require", File.expand_path(__FILE__))
  begin
    50.times { |n| Square.perform_async(n) }
    Square.perform_bulk((50...100).map { |n| [n] })
    Square.perform_in(1, 100)
    Square.perform_async("not a number")
    squares = -> { Sidekiq.redis { |redis| redis.lrange("squares", 0, -1) }.map(&:to_i).sort }
    wait_until("each job runs once") { squares.call == (0..100).map { |n| n**2 } }
    wait_until("the failed job is kept for a retry") { Sidekiq::RetrySet.new.size == 1 }
    wait_until("the worker reports its work") { Sidekiq::ProcessSet.new.size == 1 && Sidekiq::Stats.new.processed >= 102 }
  ensure
    Process.kill("TERM", worker)
    Process.wait(worker)
  end
end
