# frozen_string_literal: true

# redis-rb. load.py describes the arguments, the input and the output.

require 'redis'

def connect(mode)
  ssl = ENV.key?('TLS_CA')
  addresses = ENV.fetch(mode.upcase).split(',').map { |address| address.split(':') }
  nodes = addresses.map { |host, port| { host: host, port: port.to_i, ssl: ssl } }
  case mode
  when 'standalone' then Redis.new(nodes.first)
  when 'sentinel' then Redis.new(host: 'moon', sentinels: nodes, ssl: ssl)
  when 'cluster' then Redis.new(cluster: nodes, ssl: ssl)
  end
end

$stdout.sync = true
# A client executes one command at a time, so each writer has its own.
clients = {}
$stdin.each_line do |line|
  Thread.new(*line.split) do |name, key, value|
    (clients[key] ||= connect(name.split('/')[1])).rpush(key, value)
    $stdout.write("#{value} ok\n")
  rescue StandardError => e
    $stdout.write("#{value} #{e.inspect.dump}\n")
  end
end
