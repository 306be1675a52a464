# Defines a Sidekiq job for `sidekiq -r`, and produces such jobs when it runs as a program.
# job_queues_test.py describes the environment and the files.
require "sidekiq"

QUEUED_MAX = 10
PAUSE_SECONDS = 0.05

addresses = ENV.fetch("PORTS").split(",").map { |port| { host: "127.0.0.1", port: port.to_i } }
options =
  if ENV.fetch("MODE") == "sentinel"
    { url: "redis://mymaster", sentinels: addresses, role: :master }
  else
    login = "#{ENV["APP_USER"]}:#{ENV["APP_PASSWORD"]}@" if ENV["APP_USER"]
    { url: "redis://#{login}127.0.0.1:#{addresses.first[:port]}" }
  end
Redis.silence_deprecations = true
Sidekiq.configure_server { |config| config.redis = options }
Sidekiq.configure_client { |config| config.redis = options }
Sidekiq.logger.level = Logger::WARN

def note(name, line)
  File.write(name, "#{line}\n", mode: "a")
end

class NoteJob
  include Sidekiq::Worker

  def perform(number)
    note("done", number)
  end
end

# The producer offers each number once, until the standard input ends.
if $PROGRAM_NAME == __FILE__
  (0..).each do |number|
    break if IO.select([$stdin], nil, nil, PAUSE_SECONDS)
    next if Sidekiq.redis { |redis| redis.llen("queue:default") } >= QUEUED_MAX

    NoteJob.perform_async(number)
    note("accepted", number)
  rescue StandardError => e
    note("errors", e.inspect)
  end
end
