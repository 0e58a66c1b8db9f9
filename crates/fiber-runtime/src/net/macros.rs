//! Methods and traits that all stream types have.

/// Implements `Read` for a type with a field `endpoint`, and for shared references to it.
macro_rules! impl_read {
    ($stream:ty) => {
        impl std::io::Read for &$stream {
            #[inline]
            fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
                // A read into an empty buffer returns at once. The kernel would wait for a byte
                // first.
                if buffer.is_empty() {
                    return Ok(0);
                }
                self.endpoint.recv(buffer, 0)
            }

            fn read_vectored(&mut self, buffers: &mut [std::io::IoSliceMut<'_>]) -> std::io::Result<usize> {
                self.endpoint.recv_vectored(buffers)
            }
        }

        impl std::io::Read for $stream {
            #[inline]
            fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
                (&*self).read(buffer)
            }

            fn read_vectored(&mut self, buffers: &mut [std::io::IoSliceMut<'_>]) -> std::io::Result<usize> {
                (&*self).read_vectored(buffers)
            }
        }
    };
}

/// Implements `Write` for a type with a field `endpoint`, and for shared references to it.
macro_rules! impl_write {
    ($stream:ty) => {
        impl std::io::Write for &$stream {
            #[inline]
            fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
                self.endpoint.send(buffer)
            }

            fn write_vectored(&mut self, buffers: &[std::io::IoSlice<'_>]) -> std::io::Result<usize> {
                self.endpoint.send_vectored(buffers)
            }

            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }

        impl std::io::Write for $stream {
            #[inline]
            fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
                (&*self).write(buffer)
            }

            fn write_vectored(&mut self, buffers: &[std::io::IoSlice<'_>]) -> std::io::Result<usize> {
                (&*self).write_vectored(buffers)
            }

            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
    };
}

/// Defines the methods for the timeout and the deadline of reads.
macro_rules! impl_read_limit {
    () => {
        /// Sets how long each receiving call may wait before it fails with `ErrorKind::TimedOut`.
        /// `None` is for ever.
        ///
        /// # Errors
        /// Fails for a timeout of zero.
        pub fn set_read_timeout(&self, timeout: Option<std::time::Duration>) -> std::io::Result<()> {
            self.endpoint.read_limit.set_timeout(timeout)
        }

        /// How long each receiving call may wait.
        pub fn read_timeout(&self) -> Option<std::time::Duration> {
            self.endpoint.read_limit.timeout()
        }

        /// Sets a deadline for all receiving calls, after which a call that waits fails with
        /// `ErrorKind::TimedOut`.
        #[inline]
        pub fn set_read_deadline(&self, deadline: Option<std::time::Instant>) {
            self.endpoint.read_limit.set_deadline(deadline);
        }

        /// Until when receiving calls may wait.
        pub fn read_deadline(&self) -> Option<std::time::Instant> {
            self.endpoint.read_limit.deadline()
        }
    };
}

/// Defines the methods for the timeout and the deadline of writes.
macro_rules! impl_write_limit {
    () => {
        /// Sets how long each sending call may wait before it fails with `ErrorKind::TimedOut`.
        /// `None` is for ever.
        ///
        /// # Errors
        /// Fails for a timeout of zero.
        pub fn set_write_timeout(&self, timeout: Option<std::time::Duration>) -> std::io::Result<()> {
            self.endpoint.write_limit.set_timeout(timeout)
        }

        /// How long each sending call may wait.
        pub fn write_timeout(&self) -> Option<std::time::Duration> {
            self.endpoint.write_limit.timeout()
        }

        /// Sets a deadline for all sending calls, after which a call that waits fails with
        /// `ErrorKind::TimedOut`.
        pub fn set_write_deadline(&self, deadline: Option<std::time::Instant>) {
            self.endpoint.write_limit.set_deadline(deadline);
        }

        /// Until when sending calls may wait.
        pub fn write_deadline(&self) -> Option<std::time::Instant> {
            self.endpoint.write_limit.deadline()
        }
    };
}

/// Defines `set_nonblocking` for a type with a field `endpoint`.
macro_rules! impl_nonblocking {
    () => {
        /// Sets whether calls fail with `ErrorKind::WouldBlock` instead of waiting, for all handles
        /// on the socket. This affects only the calls of this type. For other code that uses the
        /// descriptor, set `O_NONBLOCK` through `socket2::SockRef::from(&socket)`.
        ///
        /// # Errors
        /// Never fails. It returns a `Result` only to match `std::net`.
        pub fn set_nonblocking(&self, nonblocking: bool) -> std::io::Result<()> {
            self.endpoint.set_never_waits(nonblocking);
            Ok(())
        }
    };
}

/// Socket options for a type with a field `endpoint`. `socket2::SockRef` has more of them.
macro_rules! impl_socket_options {
    () => {
        /// Sets the size of the send buffer (`SO_SNDBUF`). The kernel doubles the value for its own
        /// needs.
        ///
        /// # Errors
        /// Returns the error of the system call, which is not expected for an open socket.
        pub fn set_send_buffer_size(&self, bytes: usize) -> std::io::Result<()> {
            self.endpoint.set_send_buffer_size(bytes)
        }

        /// Returns the size of the send buffer, as the kernel counts it.
        ///
        /// # Errors
        /// Returns the error of the system call, which is not expected for an open socket.
        pub fn send_buffer_size(&self) -> std::io::Result<usize> {
            self.endpoint.send_buffer_size()
        }

        /// Sets the size of the receive buffer (`SO_RCVBUF`). The kernel doubles the value for its
        /// own needs.
        ///
        /// # Errors
        /// Returns the error of the system call, which is not expected for an open socket.
        pub fn set_recv_buffer_size(&self, bytes: usize) -> std::io::Result<()> {
            self.endpoint.set_recv_buffer_size(bytes)
        }

        /// Returns the size of the receive buffer, as the kernel counts it.
        ///
        /// # Errors
        /// Returns the error of the system call, which is not expected for an open socket.
        pub fn recv_buffer_size(&self) -> std::io::Result<usize> {
            self.endpoint.recv_buffer_size()
        }

        /// Sets how many routers an IPv4 packet may pass (`IP_TTL`).
        ///
        /// # Errors
        /// Fails for zero, for more than 255, and for a socket that is not IPv4.
        pub fn set_ttl(&self, ttl: u32) -> std::io::Result<()> {
            self.endpoint.set_ttl_v4(ttl)
        }

        /// How many routers an IPv4 packet may pass.
        ///
        /// # Errors
        /// Fails for a socket that is not IPv4.
        pub fn ttl(&self) -> std::io::Result<u32> {
            self.endpoint.ttl_v4()
        }

        /// Takes the error that the socket holds (`SO_ERROR`).
        ///
        /// # Errors
        /// Returns the error of the system call, which is not expected for an open socket.
        pub fn take_error(&self) -> std::io::Result<Option<std::io::Error>> {
            self.endpoint.take_error()
        }
    };
}

/// Implements the traits that give access to the descriptor of a type with a field `endpoint`.
macro_rules! impl_fd {
    ($($socket:ty),*) => {$(
        impl std::os::fd::AsFd for $socket {
            fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
                std::os::fd::AsFd::as_fd(&*self.endpoint)
            }
        }

        impl std::os::fd::AsRawFd for $socket {
            fn as_raw_fd(&self) -> std::os::fd::RawFd {
                self.endpoint.fd()
            }
        }
    )*};
}

pub(crate) use {
    impl_fd, impl_nonblocking, impl_read, impl_read_limit, impl_socket_options, impl_write, impl_write_limit,
};
