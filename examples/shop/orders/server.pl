# `POST /orders?NUMBER` stores an order, and confirms it after the commit.
use strict;
use warnings;
use IO::Socket::INET;

sub sql { system('psql', '--quiet', '--command', shift) == 0 }

sub answer {
    my ($number) = shift =~ m{^POST /orders\?([0-9]{1,18}) };
    return '400 Bad Request', 'use POST /orders?NUMBER' unless defined $number;
    return '200 OK', "confirmed $number" if sql("insert into orders values ($number)");
    return '503 Service Unavailable', 'could not store the order';
}

sql('select from orders limit 0') or die "could not read the orders\n";
my $server = IO::Socket::INET->new(LocalPort => 8000, Listen => 128) or die "could not listen: $!\n";
open(my $marker, '>', '/tmp/listening') or die "could not create /tmp/listening: $!\n";

$SIG{CHLD} = 'IGNORE';
while (my $client = $server->accept) {
    next if fork // 1;
    $SIG{CHLD} = 'DEFAULT';
    local $/ = "\r\n\r\n";
    my ($status, $text) = answer(<$client> // '');
    print $client "HTTP/1.0 $status\r\nContent-Type: text/plain\r\nContent-Length: ", length $text, "\r\n\r\n$text";
    exit;
}
