# frozen_string_literal: true

# A Sidekiq job, and its producer. tests/support/jobs.rs describes what they read and print.

require 'sidekiq'
require ENV.fetch('SETTINGS') if ENV.key?('SETTINGS')

$stdout.sync = true
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::WARN

SCHEDULED = ENV.key?('SCHEDULED')
Sidekiq.options[:poll_interval_average] = 0.05 if SCHEDULED

# Reports that it ran.
class Job
  include Sidekiq::Job

  def perform(number)
    sleep 0.02
    $stdout.write("ran #{number}\n")
  end
end

unless Sidekiq.server?
  $stdin.each_line do |line|
    number = Integer(line)
    SCHEDULED && number.even? ? Job.perform_in(0.1, number) : Job.perform_async(number)
    puts "sent #{number}"
  rescue StandardError => e
    puts "failed #{number} #{e.inspect}"
  end
end
