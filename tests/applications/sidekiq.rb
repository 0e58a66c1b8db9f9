# frozen_string_literal: true

# The Sidekiq application of queues.py. All settings are defaults: Sidekiq reads REDIS_URL.
#
#   sidekiq -r ./sidekiq.rb    prints `ran ID` for each job
#   ruby sidekiq.rb            enqueues a job for each line `QUEUE ID`, and prints `ok` or the error

require 'sidekiq'

$stdout.sync = true
# The gem redis 4.8 prints a deprecation warning for each job of Sidekiq 6.
Redis.silence_deprecations = true

# Reports that it ran.
class ReportJob
  include Sidekiq::Job

  def perform(id)
    $stdout.write("ran #{id}\n")
  end
end

unless Sidekiq.server?
  $stdin.each_line do |line|
    queue, id = line.split
    ReportJob.set(queue: queue).perform_async(id)
    puts 'ok'
  rescue Redis::BaseError => e
    puts e.inspect
  end
end
