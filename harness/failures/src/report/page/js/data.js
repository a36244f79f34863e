// The data of the page: columns of numbers.

const payload = JSON.parse(document.getElementById('data').textContent);

