# frozen_string_literal: true

# redis-rb. load.py describes the arguments, the input and the output.

require 'redis'

def options_of(variant)
  user, _, password = variant.partition(':')
  login = password.empty? ? {} : { username: (user unless user.empty?), password: password }
  { ssl: ENV.key?('TLS_CA'), **login.compact }
end

def connect(mode, variant = '')
  options = options_of(variant)
  addresses = ENV.fetch(mode.upcase).split(',').map { |address| address.split(':') }
  nodes = addresses.map { |host, port| { host: host, port: port.to_i, **options } }
  case mode
  when 'sentinel' then Redis.new(host: 'moon', sentinels: nodes, **options)
  when 'cluster' then Redis.new(cluster: nodes, **options)
  else Redis.new(nodes.first)
  end
end

$stdout.sync = true
# A client executes one command at a time, so each writer has its own.
clients = {}
$stdin.each_line do |line|
  Thread.new(*line.split) do |name, key, value|
    (clients[key] ||= connect(*name.split('/').drop(1))).rpush(key, value)
    clients.delete(key).close if name.include?('/node')
    $stdout.write("#{value} ok\n")
  rescue StandardError => e
    $stdout.write("#{value} #{e.inspect.dump}\n")
  end
end
