// Like the official image's check, passes once the editor responds.
fetch("http://127.0.0.1:1880/").then((response) => process.exit(response.status < 500 ? 0 : 1));
