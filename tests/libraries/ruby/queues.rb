# The producer and the worker of Sidekiq; see ../job_queue.py. Usage: queues.rb producer|worker

require "sidekiq"

$stdout.sync = true
Redis.silence_deprecations = true

# See ../sentinel.py.
if ENV["SENTINEL_PORTS"]
  sentinels = ENV["SENTINEL_PORTS"].split.map { |port| { host: "127.0.0.1", port: Integer(port) } }
  Sidekiq.redis = { url: "redis://mymaster", sentinels: sentinels, role: :master }
end

class PrintJob
  include Sidekiq::Worker

  def perform(job)
    $stdout.write("ran #{job}\n")
  end
end

case ARGV.first
when "worker"
  # The program loads this file again.
  exec "sidekiq", "--concurrency", "1", "--require", File.expand_path(__FILE__)
when "producer"
  $stdin.each_line do |line|
    job, delay = line.split
    PrintJob.perform_in(Integer(delay), job)
    puts "ok"
  rescue StandardError => e
    puts "#{e.class}: #{e.message}".split.join(" ")
  end
else
  Sidekiq.options[:poll_interval_average] = 1
end
